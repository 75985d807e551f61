import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocolPB.ClientNamenodeProtocolPB;
import org.apache.hadoop.io.retry.RetryInvocationHandler;
import org.apache.hadoop.thirdparty.protobuf.ByteString;
import org.apache.hadoop.thirdparty.protobuf.Descriptors.FieldDescriptor;
import org.apache.hadoop.thirdparty.protobuf.Descriptors.FieldDescriptor.JavaType;
import org.apache.hadoop.thirdparty.protobuf.Message;
import org.apache.hadoop.thirdparty.protobuf.TextFormat;

/** Records a namenode's replies as protobuf messages, and compares every field that Hadoop's schema declares. */
final class Replies {
  /** The field is named as MESSAGE.FIELD. */
  record Mismatch(String field, String hdfs, String cairn) {}

  private static final int ACL_BIT = 1 << 12;

  /** By method and path. Only the last reply counts, because clients poll some methods. */
  private Map<String, Message> recorded = new TreeMap<>();

  void record(DistributedFileSystem fs) throws IllegalAccessException {
    Object connection = connection(fs);
    InvocationHandler recorder = (proxy, method, arguments) -> {
      try {
        Object reply = method.invoke(connection, arguments);
        if (reply instanceof Message message) {
          add(method.getName(), (Message) arguments[1], message);
        }
        return reply;
      } catch (InvocationTargetException error) {
        throw error.getCause();
      }
    };
    Class<?>[] interfaces = {ClientNamenodeProtocolPB.class};
    Object proxy = Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, recorder);
    FieldUtils.writeField(translator(fs), "rpcProxy", proxy, true);
  }

  private synchronized void add(String method, Message request, Message reply) {
    FieldDescriptor path = request.getDescriptorForType().findFieldByName("src");
    recorded.put(path == null ? method : method + " " + request.getField(path), reply);
  }

  /** The replies since the last call of this method. */
  synchronized Map<String, Message> take() {
    Map<String, Message> replies = recorded;
    recorded = new TreeMap<>();
    return replies;
  }

  /** Calls any method with its least request: paths and required strings are `path`, and other fields have their defaults. */
  static void probe(DistributedFileSystem fs, String name, String path) throws Exception {
    Method method = Arrays.stream(ClientNamenodeProtocolPB.class.getMethods())
        .filter(candidate -> candidate.getName().equals(name)).findAny().orElseThrow();
    var request = (Message.Builder) method.getParameterTypes()[1].getMethod("newBuilder").invoke(null);
    try {
      method.invoke(connection(fs), null, fill(request, path));
    } catch (InvocationTargetException error) {
      throw (Exception) error.getCause().getCause();
    }
  }

  private static Message fill(Message.Builder request, String path) {
    for (FieldDescriptor field : request.getDescriptorForType().getFields()) {
      if (field.isRequired() || field.getName().matches("path|filename")) {
        request.setField(field, switch (field.getJavaType()) {
          case STRING -> path;
          case MESSAGE -> fill(request.newBuilderForField(field), path);
          default -> field.getDefaultValue();
        });
      } else if (field.isRepeated() && field.getJavaType() == JavaType.ENUM) {
        request.addRepeatedField(field, field.getEnumType().getValues().get(0));
      }
    }
    return request.build();
  }

  private static Object translator(DistributedFileSystem fs) {
    var retries = (RetryInvocationHandler<?>) Proxy.getInvocationHandler(fs.getClient().getNamenode());
    return retries.getProxyProvider().getProxy().proxy;
  }

  private static Object connection(DistributedFileSystem fs) throws IllegalAccessException {
    return FieldUtils.readField(translator(fs), "rpcProxy", true);
  }

  static List<Mismatch> compare(Message hdfs, Message cairn) {
    List<Mismatch> mismatches = new ArrayList<>();
    for (FieldDescriptor field : hdfs.getDescriptorForType().getFields()) {
      String name = name(field);
      List<?> expected = values(hdfs, field);
      List<?> actual = values(cairn, field);
      if (field.getJavaType() == JavaType.MESSAGE && expected.size() == actual.size()) {
        for (int index = 0; index < expected.size(); index++) {
          mismatches.addAll(compare((Message) expected.get(index), (Message) actual.get(index)));
        }
      } else if (!text(expected).equals(text(actual))) {
        mismatches.add(new Mismatch(name, text(expected), text(actual)));
      }
    }
    return mismatches;
  }

  private static String name(FieldDescriptor field) {
    return field.getContainingType().getName().replaceAll("Proto$", "") + "." + field.getName();
  }

  /** What is compared of a field. An absent number, flag or string counts as its default, as it does for clients. */
  private static List<?> values(Message message, FieldDescriptor field) {
    Object value = message.getField(field);
    boolean nullable = field.getJavaType() == JavaType.MESSAGE || field.getJavaType() == JavaType.BYTE_STRING;
    List<?> values = field.isRepeated() ? (List<?>) value : nullable && !message.hasField(field) ? List.of() : List.of(value);
    return switch (Differences.rule(name(field))) {
      case EXACT -> values;
      case IGNORED -> List.of();
      case FIRST -> values.stream().limit(1).toList();
      case UNORDERED -> values.stream().sorted(Comparator.comparing(Replies::text)).toList();
      case IS_SET -> List.of(values.stream().anyMatch(item -> !text(item).matches("|''|0|-1")) ? "set" : "unset");
      case MODE -> List.of(Integer.toOctalString((int) value & ~ACL_BIT));
      case TIME -> List.of((long) value < Calls.SET_TIMES_END ? value : "now");
    };
  }

  private static String text(Object value) {
    if (value instanceof List<?> list) {
      return list.stream().map(Replies::text).toList().toString();
    }
    if (value instanceof Message message) {
      return message.getDescriptorForType().getFields().stream()
          .map(field -> field.getName() + text(values(message, field))).toList().toString();
    }
    return value instanceof ByteString bytes ? bytes.isEmpty() ? "''" : TextFormat.escapeBytes(bytes) : value.toString();
  }
}
