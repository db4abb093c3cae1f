package datadir

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"

	"holdfast.dev/holdfast/internal/base/mounts"
)

const (
	vfsRoot   = "1 0 8:1 /var/lib/docker/vfs/dir/ab / rw - ext4 /dev/sda1 rw\n"
	btrfsRoot = "1 0 0:40 /@/var/lib/containers/storage/btrfs/subvolumes/ab / rw shared:1 - btrfs /dev/sda1 rw\n"
	zfsRoot   = "1 0 0:51 / / rw - zfs tank/docker/ab rw\n"
	plainRoot = "1 0 8:1 /srv/bundle/rootfs / rw - ext4 /dev/sda1 rw\n"
	diskRoot  = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"
	volume    = "2 1 8:1 /var/lib/docker/volumes/v/_data /var/lib/etcd rw - ext4 /dev/sda1 rw\n"
	dataDisk  = "2 1 8:17 / /var/lib/etcd rw - xfs /dev/sdb1 rw\n"
)

func TestContainerLosesKeys(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		table string
		signs containerEvidence
		keys  string
		lost  bool
	}{
		"vfs, one disk":          {vfsRoot + volume, containerEvidence{}, "/var/lib", true},
		"btrfs":                  {btrfsRoot + volume, containerEvidence{}, "/var/lib", true},
		"zfs":                    {zfsRoot + volume, containerEvidence{marker: true}, "/root/.config", true},
		"runc":                   {plainRoot + volume, containerEvidence{runtime: true}, "/var/lib", true},
		"static pod":             {zfsRoot + volume + "3 1 8:1 /pods/x /dev/termination-log rw - ext4 /dev/sda1 rw\n", containerEvidence{}, "/var/lib", true},
		"volume of another name": {vfsRoot + volume, containerEvidence{}, "/var/lib/etcd-keys", true},
		"no volume":              {vfsRoot, containerEvidence{marker: true}, "/var/lib", false},
		"keys in a volume":       {vfsRoot + volume + `3 1 8:1 /keys /my\040keys rw - ext4 /dev/sda1 rw` + "\n", containerEvidence{}, "/my keys/a", false},
		"bind mount of the root": {vfsRoot + "2 1 8:1 /var/lib/docker/vfs/dir/ab/var/lib/etcd /var/lib/etcd rw - ext4 /dev/sda1 rw\n", containerEvidence{}, "/var/lib", false},
		"host with a data disk":  {diskRoot + dataDisk, containerEvidence{}, "/var/lib", false},
		"host on btrfs":          {"1 0 0:40 /@ / rw - btrfs /dev/sda1 rw\n" + dataDisk, containerEvidence{}, "/var/lib", false},
		"host on zfs":            {zfsRoot + dataDisk, containerEvidence{}, "/var/lib", false},
		"machine from an image":  {diskRoot + dataDisk, containerEvidence{marker: true}, "/var/lib", false},
	} {
		if got := mountTable(mounts.Parse(c.table)).place("/var/lib/etcd", c.keys, c.signs).Ephemeral != ""; got != c.lost {
			t.Errorf("%s: lost is %v", name, got)
		}
	}
}

func TestVolumesOfRuntimes(t *testing.T) {
	t.Parallel()
	const (
		named     = "8:1 /var/lib/docker/volumes/app_data/_data ext4"
		anonymous = "8:1 /var/lib/docker/volumes/ID/_data ext4"
		cri       = "8:1 /var/lib/containerd/io.containerd.grpc.v1.cri/containers/ID/volumes/ID ext4"
		empty     = "8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/a ext4"
		claim     = "8:17 / xfs"
		memory    = "0:60 / tmpfs"
	)
	for name, c := range map[string]struct {
		data, home string // device, root and type of the mount, if any
		pod, lost  bool
	}{
		"Docker":                     {named, anonymous, false, true},
		"Docker, another data-root":  {named, "8:1 /srv/engine/volumes/ID/_data ext4", false, true},
		"Docker, a disk for volumes": {named, "8:33 /ID/_data xfs", false, true},
		"rootless Podman":            {named, "8:1 /ann/.local/share/containers/storage/volumes/ID/_data ext4", false, true},
		"two anonymous volumes":      {anonymous, anonymous, false, true},
		"data in the host's /tmp":    {"0:61 /data tmpfs", anonymous, false, true},
		"key in memory":              {named, memory, false, true},
		"containerd":                 {claim, cri, true, true},
		"k3s":                        {claim, "8:1 /k3s/agent/containerd/io.containerd.grpc.v1.cri/containers/ID/volumes/ID ext4", true, true},
		"CRI-O, mkdir":               {claim, "", true, true},
		"CRI-O, bind":                {claim, "8:1 /storage/overlay-containers/ID/userdata/mounts/ID ext4", true, true},
		"sandbox":                    {"0:70 / 9p", "0:71 / 9p", true, true},
		"key in an emptyDir":         {claim, empty, true, true},
		"data in an emptyDir":        {empty, cri, true, true},
		"data in a pod's memory":     {memory, cri, true, true},
		"two emptyDirs":              {empty, empty, true, false},
		"named volumes":              {named, named, false, false},
		"CSI volume":                 {claim, "8:1 /plugins/csi/ID/globalmount ext4", true, false},
		"data in memory":             {memory, anonymous, false, false},
		"data in the root":           {"", anonymous, false, false},
	} {
		table := "1 0 0:50 / / rw - overlay overlay rw\n"
		for point, text := range map[string]string{"/data": c.data, imageVolume: c.home} {
			if f := strings.Fields(strings.ReplaceAll(text, "ID", strings.Repeat("5e", 32))); len(f) > 0 {
				table += "2 1 " + f[0] + " " + f[1] + " " + point + " rw - " + f[2] + " none rw\n"
			}
		}
		p := mountTable(mounts.Parse(table)).place("/data", imageVolume+"/.config/a.kek", containerEvidence{runtime: true, pod: c.pod})
		if lost := p.Ephemeral != "" || p.Volatile; lost != c.lost {
			t.Errorf("%s: got %+v", name, p)
		}
	}
}

func FuzzMounts(f *testing.F) {
	f.Add(vfsRoot + volume)
	f.Add("1 0 - \n - \n")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if mountTable(mounts.Parse(text)).place("/var/lib/etcd", "/var/lib/etcd", containerEvidence{runtime: true}).Ephemeral != "" {
			t.Error("a directory is lost while it remains")
		}
	})
}

func TestMountPoint(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{"/proc": "/proc", "/proc/missing/data": "/proc", "/missing/data": ""} {
		dev, _, err := device(path)
		if got := mountPoint(path, dev); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", path, got, err, want)
		}
	}
}
