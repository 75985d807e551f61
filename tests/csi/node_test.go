package csi_test

import (
	"bufio"
	"sync"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	. "github.com/onsi/gomega"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/emptypb"
)

const asUser = "setpriv --reuid 1234 --regid 1234 --groups 2000 "

func (r *rig) stats(volume, target string) *csi.NodeGetVolumeStatsResponse {
	return must(r.NodeGetVolumeStats(r.t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: volume, VolumePath: r.dir + "/pods/" + target}))
}

// This version of the specification no longer names the field.
func (r *rig) condition(volume, target string) string {
	return string(r.stats(volume, target).ProtoReflect().GetUnknown())
}

func (r *rig) health(volume, target string) (reasons []string) {
	request := &csi.NodeGetVolumeHealthRequest{VolumeId: volume, VolumePublishPath: r.dir + "/pods/" + target}
	for _, status := range must(r.NodeGetVolumeHealth(r.t.Context(), request)).VolumeHealth.HealthStatuses {
		reasons = append(reasons, status.Status.String()+" "+status.Reason)
	}
	return reasons
}

func TestAPodSeesOnlyItsVolume(t *testing.T) {
	r := newRig(t)
	r.provide("a", mebibyte, "")
	request := volumeRequest("b", mebibyte, "")
	request.Parameters = map[string]string{"mode": "0700", "owner": "5", "csi.storage.k8s.io/pvc/name": "claim"}
	must(r.CreateVolume(t.Context(), request))
	must(r.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{SourceVolumeId: "b", Name: "s"}))
	r.Eventually(r.publish).WithArguments("b", "with space", capability("2000")).Should(Equal(codes.OK))
	r.Expect(r.sh("cd pods/with*; " + asUser + "sh -c 'umask 22; echo x >f; sync f'; stat -c '%%a %%u:%%g' . f")).To(Equal("2770 5:2000\n660 1234:2000"))
	r.fails("ls pods/a/../b", "No such file")
	r.fails("ls 'pods/with space/.snapshot'", "No such file")
	r.fails(asUser+"ls mnt/volumes/a/data", "Permission denied")
	r.Expect(r.publish("b", "a", capability(""))).To(Equal(codes.AlreadyExists))
	r.Expect(r.publish("a", "a", capability("", "ro"))).To(Equal(codes.AlreadyExists))
	r.Expect(r.publish("a", "x", capability("", "suid"))).To(Equal(codes.InvalidArgument))
	r.sh("mkdir pods/foreign; mount -t tmpfs tmpfs pods/foreign")
	r.Expect(r.unpublish("b", "foreign")).To(Equal(codes.FailedPrecondition))
	r.sh("umount pods/foreign; rmdir pods/foreign")
	r.Expect(r.unpublish("b", "with space")).To(Equal(codes.OK))
	r.Expect(r.sh("ls pods; dfs cat /volumes/b/data/f")).To(Equal("a\nx"))
}

func TestAVolumeThatHasItsFsGroupKeepsItsModes(t *testing.T) {
	r := newRig(t)
	r.provide("a", mebibyte, "")
	r.sh("cd pods/a; chgrp 3000 .; chmod 2770 .; touch key; chmod 600 key")
	r.Expect(r.publish("a", "first", capability("3000"))).To(Equal(codes.OK))
	r.Expect(r.sh("stat -c %%a pods/first/key")).To(Equal("600"))
}

func TestPodsWithOneFsGroupWriteEachOthersFiles(t *testing.T) {
	r := newRig(t)
	as := func(user, group int, target, script string) {
		t.Helper()
		r.sh("cd pods/%s; setpriv --reuid %d --regid %[2]d --groups %d sh -ec 'umask 22; %s'", target, user, group, script)
	}
	r.provide("a", 4096*mebibyte, "")
	r.provide("outside", mebibyte, "")
	as(1001, 1001, "a", "mkdir -p old/deep many; echo a >old/deep/log; chmod 700 old; mkfifo pipe; touch tool; chmod 6755 tool")
	r.sh("ln -s $PWD/pods/outside pods/a/link; cd pods/a; touch many/{1..100}; mkdir nested; mount -t tmpfs tmpfs nested")
	r.Expect(r.publish("a", "first", capability("3000"))).To(Equal(codes.OK))
	r.Expect(r.sh("stat -c '%%a %%g' pods/outside pods/a/{nested,tool,pipe}")).To(Equal("777 0\n1777 0\n775 3000\n664 3000"))
	r.sh("umount pods/a/nested")
	as(1002, 3000, "first", "echo b >>old/deep/log; mkdir old/new; echo b >old/new/log; touch key; chmod 600 key")

	// Neither the same group nor a read-only pod changes the files again.
	r.Expect(r.publish("a", "second", capability("3000"))).To(Equal(codes.OK))
	r.Expect(r.publish("a", "reader", capability("5000", "ro"))).To(Equal(codes.OK))
	as(1003, 3000, "second", "echo c >>old/new/log; touch old/new/more; sync old/*/log .")

	snapshot := must(r.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{SourceVolumeId: "a", Name: "s"}))
	r.provide("b", 4096*mebibyte, snapshot.Snapshot.SnapshotId)
	// As after a walk that was interrupted below the top.
	r.sh("chgrp 4000 pods/b")
	r.Expect(r.publish("b", "restored", capability("4000"))).To(Equal(codes.OK))
	as(1004, 4000, "restored", "echo d | tee -a old/*/log key; mkdir old/new/last")
	as(1005, 4000, "restored", "touch old/new/last/f")
	r.Expect(r.sh("find pods/b ! -type l ! -gid 4000; cat pods/b/old/*/log")).To(Equal("a\nb\nd\nb\nc\nd"))
	r.Expect(r.sh("stat -c '%%a %%g' pods/a/key")).To(Equal("600 3000"))
}

func TestReadOnlyReachesTheKubeletsNamespace(t *testing.T) {
	r := newRig(t)
	r.provide("a", mebibyte, "")
	r.sh("mkdir peer; mount --bind pods peer")
	// What a plugin leaves behind if it is killed halfway.
	r.sh("mkdir pods/ro pods/ro.cairn-staging; mount --bind pods/a pods/ro.cairn-staging")
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() { r.Expect(r.publish("a", "ro", capability("", "ro"))).To(BeElementOf(codes.OK, codes.Aborted)) })
	}
	callers.Wait()
	r.fails("touch peer/ro/f", "Read-only")
	r.Expect(r.sh("touch pods/a/f; ls peer/ro; grep -c pods/ro /proc/self/mountinfo")).To(Equal("f\n1"))
}

func TestAPodNeverGetsTheNodesDisk(t *testing.T) {
	r := newRig(t)
	r.provide("a", mebibyte, "")
	r.sh("mkdir pods/private; mount --make-private -t tmpfs tmpfs pods/private")
	r.Expect(r.publish("a", "private/x", capability(""))).To(Equal(codes.FailedPrecondition))
	r.sh("umount -l mnt; mkdir -p mnt/volumes/a/data")
	r.Expect(r.publish("a", "x", capability(""))).To(Equal(codes.Unavailable))
	r.fails("ls pods/x", "No such file")
}

func TestVolumesSurviveUpgradesAndCrashes(t *testing.T) {
	r := newRig(t)
	r.provide("a", 4096*mebibyte, "")
	r.provide("b", mebibyte, "")
	r.sh("mkdir pods/a/nested container; mount -t tmpfs tmpfs pods/a/nested")
	// A container that restarts binds the target again.
	const restart = "mountpoint -q pods/a/nested; mount --bind pods/a container; umount container; cd pods/a; /bin/pwd -P >/dev/null; " +
		asUser + "sh -c 'echo x >>own; cat f'"
	// Another process holds the file: each child of this one would close it, which needs a mount process.
	writer := r.command(`exec 3>pods/a/f; while IFS= read -r text; do printf %s "$text" 2>&1 >&3 && echo ok; done`)
	input, output := must(writer.StdinPipe()), bufio.NewReader(must(writer.StdoutPipe()))
	r.Expect(writer.Start()).To(Succeed())
	defer input.Close()
	write := func(text string) string {
		must(input.Write([]byte(text + "\n")))
		return must(output.ReadString('\n'))
	}
	r.Expect(write("one ")).To(Equal("ok\n"))
	old := r.mount
	r.startMount()
	r.Expect(old.Wait()).To(Succeed())
	kill(r.node)
	r.startNode()
	r.Expect(write("two")).To(Equal("ok\n"))
	r.sh("sync pods/a/f")
	r.Expect(r.sh(restart)).To(Equal("one two"))
	r.Eventually(r.condition).WithArguments("a", "a").Should(HaveSuffix("ok"))

	r.sh("sync pods/a/own")
	kill(r.mount)
	// A call that arrives before the plugin knows of the crash waits for the next mount process.
	r.await("grep -q 'process is gone' log")
	r.Expect(r.publish("a", "late", capability(""))).To(Equal(codes.Unavailable))
	r.Expect(r.condition("a", "a")).To(ContainSubstring("not running"))
	r.Expect(r.health("a", "a")).To(ContainElement("INACCESSIBLE MountNotRunning"))
	r.Expect(r.unpublish("b", "b")).To(Equal(codes.OK))
	r.startMount()
	r.Eventually(r.condition).WithArguments("a", "a").Should(ContainSubstring("crashed"))
	r.Expect(write("lost")).To(ContainSubstring("Input/output error"))
	r.Expect(r.sh(restart)).To(Equal("one two"))
	r.Expect(r.publish("a", "late", capability(""))).To(Equal(codes.OK))
	r.Expect(r.condition("a", "late")).To(HaveSuffix("ok"))
	r.Expect(r.health("a", "a")).To(ConsistOf("DEGRADED MountCrashed"))
	r.Expect(r.health("a", "late")).To(BeEmpty())
}

func TestADeadBindMountIsReplacedOrRemoved(t *testing.T) {
	r := newRig(t)
	r.provide("a", mebibyte, "")
	r.provide("b", mebibyte, "")
	kill(r.node)
	kill(r.mount)
	// A call that precedes the release of the device is aborted instead.
	r.fails("touch pods/a/f", "connect")
	r.fails("touch pods/a/f", "not connected")
	r.startNode()
	r.Expect(r.unpublish("b", "b")).To(Equal(codes.OK))
	r.startMount()
	r.provide("a", mebibyte, "")
	r.sh("touch pods/a/f; dfs stat /volumes/a/data/f")

	var info emptypb.Empty
	r.Expect(r.dial("cairn.csi-reg.sock").Invoke(t.Context(), "/pluginregistration.Registration/GetInfo", &info, &info)).To(Succeed())
	r.Expect(string(info.ProtoReflect().GetUnknown())).To(MatchRegexp("(?s)CSIPlugin..cairn.csi.." + r.dir + "/node.sock..1.0.0"))
}
