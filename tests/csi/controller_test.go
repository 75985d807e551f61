package csi_test

import (
	"context"
	"fmt"
	"math"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	. "github.com/onsi/gomega"
	"google.golang.org/grpc/codes"
)

const leftovers = "dfs find /volumes -mindepth 1 ! -name .staging ! -name .names"

func TestSanity(t *testing.T) {
	r := newRig(t)
	r.provide("first", mebibyte, "")
	config := sanity.NewTestConfig()
	config.Address, config.ControllerAddress = "unix://"+r.dir+"/node.sock", "unix://"+r.dir+"/controller.sock"
	config.TargetPath, config.StagingPath = r.dir+"/pods/target", r.dir+"/pods/staging"
	sanity.Test(t, config)
	r.Expect(r.sh(leftovers)).To(Equal("/volumes/first\n/volumes/first/data"))
}

func TestCapacityIsEnforcedAndGrows(t *testing.T) {
	r := newRig(t)
	r.provide("a", 4*mebibyte, "")
	r.Expect(r.sh("df -m --output=size pods/a | tail -1")).To(Equal("4"))
	r.fails("dd if=/dev/zero of=pods/a/f bs=1M count=6 conv=fsync", "quota exceeded")
	for _, bytes := range []int64{16 * mebibyte, 16 * mebibyte, mebibyte} {
		request := &csi.ControllerExpandVolumeRequest{VolumeId: "a", CapacityRange: &csi.CapacityRange{RequiredBytes: bytes}}
		r.Expect(must(r.ControllerExpandVolume(t.Context(), request)).CapacityBytes).To(BeEquivalentTo(16 * mebibyte))
	}
	r.sh("dd if=/dev/zero of=pods/a/f bs=1M count=6 conv=fsync")
	r.Eventually(func() []int64 {
		usage := r.stats("a", "a").Usage[0]
		return []int64{usage.Total, usage.Used}
	}).Should(Equal([]int64{16 * mebibyte, 6 * mebibyte}))
	r.Expect(code(r.CreateVolume(t.Context(), volumeRequest("small", mebibyte, "a")))).To(Equal(codes.OutOfRange))
	r.Expect(code(r.CreateVolume(t.Context(), volumeRequest("huge", math.MaxInt64, "")))).To(Equal(codes.OutOfRange))
	r.Expect(r.sh("ls mnt/volumes; ls -A mnt/volumes/.staging; ls -A mnt/volumes/a/.snapshot")).To(Equal("a"))
}

func TestSnapshotsOutliveTheirVolume(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	r.provide("a", 4096*mebibyte, "")
	r.sh("cd pods/a; mkdir d; echo old >d/f; ln d/f hard; ln -s /etc soft; chown -hR 7:8 .; chmod 2750 .")
	const contents = "cd pods/%s; find . -printf '%%p %%M %%U:%%G %%n %%l\\n' | sort; cat hard"
	old := r.sh(contents, "a")
	id := must(r.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{SourceVolumeId: "a", Name: "s"})).Snapshot.SnapshotId
	r.sh("echo new >pods/a/hard")
	r.provide("clone", 0, "a")
	r.Expect(r.sh(contents, "clone")).To(Equal(r.sh(contents, "a")))
	r.Expect(code(r.CreateVolume(ctx, volumeRequest("clone", 0, id)))).To(Equal(codes.AlreadyExists))
	must(r.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: "a"}))
	r.Expect(r.unpublish("a", "a")).To(Equal(codes.OK))
	r.Expect(code(r.CreateVolume(ctx, volumeRequest("a", 0, "")))).To(Equal(codes.AlreadyExists))
	r.provide("restored", 0, id)
	must(r.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: id}))
	r.fails("dfs stat /volumes/a", "No such file")
	r.Expect(r.sh(contents, "restored")).To(Equal(old))
	r.sh("dfs trash restore /volumes/a/data")
	r.Expect(r.sh("dfs cat /volumes/a/data/hard")).To(Equal("new"))
}

func TestIdsCannotLeaveTheDirectoryOfVolumes(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	r.provide("a", mebibyte, "")
	r.sh("dfs mkdir -p /data /other/data /volumes/data/x /volumes/a/data/data; dfs ln -s /other /volumes/link")
	before := r.sh("dfs find / ! -name .names")
	for _, id := range []string{"..", ".", "../other", "/other", "a/data", "a/", "a\x00", ".staging", "link", "data"} {
		must(r.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: id}))
		must(r.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: id + "@" + id}))
		r.Expect([]codes.Code{
			r.publish(id, "x", capability("")),
			code(r.CreateVolume(ctx, volumeRequest("x", 0, id))),
			code(r.CreateVolume(ctx, volumeRequest("x", 0, "a@"+id))),
			code(r.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{SourceVolumeId: id, Name: "s"})),
		}).To(HaveEach(codes.NotFound), id)
	}
	typo := volumeRequest("x", 0, "")
	typo.Parameters = map[string]string{"Mode": "0700"}
	r.Expect(r.CreateVolume(ctx, typo)).Error().To(MatchError(ContainSubstring(`unknown parameter "Mode"`)))
	r.Expect(r.sh("dfs find / ! -name .names")).To(Equal(before))
	r.Expect(must(r.CreateVolume(ctx, volumeRequest("../other", 0, ""))).Volume.VolumeId).To(MatchRegexp("^_[0-9a-f]{48}$"))
}

func TestNoVolumeIsCreatedBeforeTheDatanodes(t *testing.T) {
	r := newRig(t)
	r.env = []string{"PATH=" + r.dir + ":" + os.Getenv("PATH"), "HOME=" + r.dir, "CAIRN_CLUSTER=127.0.0.1:7000"}
	r.start("namenode --dir alone --listen 127.0.0.1:7000 --namenodes 127.0.0.1:7000 --http ''")
	r.await("dfs namenode found; dfs ls /")
	_, r.ControllerClient = r.startController("alone.sock")
	r.Expect(r.CreateVolume(t.Context(), volumeRequest("a", 0, ""))).Error().To(MatchError(ContainSubstring("0 of 3 are in service")))
}

type call func(csi.ControllerClient) codes.Code

// Makes every call that changes something through `disturb`, repeats it, and checks the results.
func (r *rig) lifeCycle(disturb func(call)) {
	ctx := context.Background()
	do := func(it call) {
		disturb(it)
		r.Eventually(it).WithArguments(r.ControllerClient).Should(Equal(codes.OK))
	}
	create := func(name, source string) {
		do(func(c csi.ControllerClient) codes.Code {
			return code(c.CreateVolume(ctx, volumeRequest(name, mebibyte, source)))
		})
	}
	create("a", "")
	r.sh("mkdir -p tree/d; for i in 1 2 3; do echo $i >tree/d/$i; done; dfs put tree /volumes/a/data")
	do(func(c csi.ControllerClient) codes.Code {
		return code(c.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{SourceVolumeId: "a", Name: "s"}))
	})
	create("b", "a@s")
	create("c", "a")
	do(func(c csi.ControllerClient) codes.Code {
		return code(c.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{VolumeId: "c", CapacityRange: &csi.CapacityRange{RequiredBytes: 2 * mebibyte}}))
	})
	r.Expect(r.sh("dfs cat '/volumes/[bc]/data/tree/d/*' | xargs")).To(Equal("1 2 3 1 2 3"))
	r.Expect(r.sh("dfs snapshot ls /volumes/a")).NotTo(ContainSubstring("clone"))
	for _, id := range []string{"a", "b", "c"} {
		do(func(c csi.ControllerClient) codes.Code {
			return code(c.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: id}))
		})
	}
	do(func(c csi.ControllerClient) codes.Code {
		return code(c.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: "a@s"}))
	})
	r.Expect(r.sh(leftovers)).To(BeEmpty())
}

func TestTwoControllersMayRace(t *testing.T) {
	r := newRig(t)
	_, second := r.startController("second.sock")
	for range 3 {
		r.lifeCycle(func(it call) {
			var callers sync.WaitGroup
			for _, client := range []csi.ControllerClient{r.ControllerClient, second, r.ControllerClient, second} {
				callers.Go(func() { it(client) })
			}
			callers.Wait()
		})
	}
}

func TestAKilledControllerLeavesNothingHalfDone(t *testing.T) {
	r := newRig(t)
	kills := 0
	for _, writes := range []int{3, 7, 12, 20, 35, 60} {
		r.lifeCycle(func(it call) {
			process, client := r.startController("victim.sock")
			// Counts progress in write calls, which does not depend on the machine's speed.
			progress := func() (count int) {
				var other int
				text := string(must(os.ReadFile(fmt.Sprintf("/proc/%d/io", process.Process.Pid))))
				must(fmt.Sscanf(text, "rchar: %d\nwchar: %d\nsyscr: %d\nsyscw: %d", &other, &other, &other, &count))
				return count
			}
			limit, result := progress()+writes, make(chan codes.Code, 1)
			go func() { result <- it(client) }()
			for progress() < limit && len(result) == 0 {
				time.Sleep(100 * time.Microsecond)
			}
			kill(process)
			if <-result != codes.OK {
				kills++
			}
		})
	}
	t.Logf("%d calls were cut short", kills)
	r.Expect(kills).NotTo(BeZero())
}
