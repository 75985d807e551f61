import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.hadoop.security.authentication.util.KerberosName;

/** Prints the user that Hadoop finds for each row of identity/mappings.tsv. */
public class Mappings {
    public static void main(String[] arguments) throws Exception {
        KerberosName.setRuleMechanism("hadoop");
        for (String line : Files.readAllLines(Path.of(arguments[0])).stream().skip(1).toList()) {
            String[] row = line.split("\t");
            KerberosName.setRules(row[0]);
            try {
                System.out.println(new KerberosName(row[1]).getShortName());
            } catch (KerberosName.NoMatchingRule | IllegalArgumentException refusal) {
                System.out.println("-");
            }
        }
    }
}
