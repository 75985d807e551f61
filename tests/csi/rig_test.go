// Starts a secured cluster, its mount and the driver as real processes.
package csi_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	. "github.com/onsi/gomega"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const mebibyte = 1 << 20

type rig struct {
	*WithT
	csi.ControllerClient
	csi.NodeClient
	t                                *testing.T
	dir                              string
	env                              []string
	cluster, mount, controller, node *exec.Cmd
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func code[T any](_ T, err error) codes.Code { return status.Code(err) }

func kill(process *exec.Cmd) {
	_ = process.Process.Kill()
	_ = process.Wait()
}

func newRig(t *testing.T) *rig {
	r := &rig{WithT: NewWithT(t), t: t, dir: must(os.MkdirTemp("", "csi"))}
	r.SetDefaultEventuallyTimeout(2 * time.Minute)
	r.SetDefaultEventuallyPollingInterval(50 * time.Millisecond)
	r.Expect(syscall.Mount("tmpfs", r.dir, "tmpfs", 0, "mode=755")).To(Succeed())
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(r.sh("grep -v audit log | tail -n 40"))
		}
		_ = syscall.Unmount(r.dir, syscall.MNT_DETACH)
		_ = os.Remove(r.dir)
	})
	common := []string{"PATH=" + r.dir + ":" + os.Getenv("PATH"), "HOME=" + r.dir}
	r.env = common
	r.sh("mount --make-shared . && mkdir mnt pods && cp '%s' dfs", os.Getenv("DFS"))
	r.cluster = r.start("up --dir cluster --secure")
	security := r.dir + "/cluster/security/"
	common = append(common, "CAIRN_CLUSTER=127.0.0.1:9000", "CAIRN_CA="+security+"ca.pem")
	r.env = append(common, "CAIRN_CERTIFICATE="+security+"operator.pem", "CAIRN_KEY="+security+"operator.key")
	r.await("grep -q 'Cairn is up' log")
	r.sh("dfs token issue root --acts-for-others --out token")
	r.env = append(common, "CAIRN_TOKEN_FILE="+r.dir+"/token")
	r.controller, r.ControllerClient = r.startController("controller.sock")
	r.startNode()
	r.startMount()
	r.await("mountpoint -q mnt")
	return r
}

func (r *rig) command(script string) *exec.Cmd {
	command := exec.Command("bash", "-ec", script)
	command.Dir, command.Env = r.dir, r.env
	return command
}

func (r *rig) start(arguments string) *exec.Cmd {
	process := r.command("exec dfs " + arguments + " >>log 2>&1")
	r.Expect(process.Start()).To(Succeed())
	r.t.Cleanup(func() { kill(process) })
	return process
}

func (r *rig) sh(format string, arguments ...any) string {
	r.t.Helper()
	output, err := r.command(fmt.Sprintf(format, arguments...)).CombinedOutput()
	r.Expect(err).NotTo(HaveOccurred(), string(output))
	return strings.TrimSpace(string(output))
}

func (r *rig) fails(script, message string) {
	r.t.Helper()
	r.Expect(r.sh("! { %s; }", script)).To(ContainSubstring(message))
}

func (r *rig) await(script string) {
	r.t.Helper()
	r.Eventually(func() error { return r.command(script).Run() }).Should(Succeed(), script)
}

func (r *rig) dial(socket string) *grpc.ClientConn {
	r.await("ss -xl | grep -q " + socket)
	connection := must(grpc.NewClient("unix://"+r.dir+"/"+socket, grpc.WithTransportCredentials(insecure.NewCredentials())))
	r.t.Cleanup(func() { _ = connection.Close() })
	return connection
}

func (r *rig) startController(socket string) (*exec.Cmd, csi.ControllerClient) {
	return r.start("csi controller --endpoint unix://$PWD/" + socket), csi.NewControllerClient(r.dial(socket))
}

func (r *rig) startNode() {
	r.node = r.start("csi node --endpoint node.sock --node-id n1 --mount mnt/volumes --holder holder.sock --registration-dir .")
	r.NodeClient = csi.NewNodeClient(r.dial("node.sock"))
}

func (r *rig) startMount() {
	r.mount = r.start("mount -f mnt --takeover --control control.sock --holder holder.sock")
}

func capability(group string, flags ...string) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{VolumeMountGroup: group, MountFlags: flags}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
}

// The source is empty, or the id of a snapshot or a volume.
func volumeRequest(name string, bytes int64, source string) *csi.CreateVolumeRequest {
	request := &csi.CreateVolumeRequest{
		Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: bytes}, VolumeCapabilities: []*csi.VolumeCapability{capability("")},
	}
	if strings.Contains(source, "@") {
		request.VolumeContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: source}},
		}
	} else if source != "" {
		request.VolumeContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: source}},
		}
	}
	return request
}

func (r *rig) publish(volume, target string, access *csi.VolumeCapability) codes.Code {
	request := &csi.NodePublishVolumeRequest{VolumeId: volume, TargetPath: r.dir + "/pods/" + target, VolumeCapability: access}
	return code(r.NodePublishVolume(r.t.Context(), request))
}

func (r *rig) unpublish(volume, target string) codes.Code {
	return code(r.NodeUnpublishVolume(r.t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: volume, TargetPath: r.dir + "/pods/" + target}))
}

// Creates a volume and publishes it at pods/NAME.
func (r *rig) provide(name string, bytes int64, source string) {
	r.t.Helper()
	must(r.CreateVolume(r.t.Context(), volumeRequest(name, bytes, source)))
	r.Eventually(r.publish).WithArguments(name, name, capability("")).Should(Equal(codes.OK))
}
