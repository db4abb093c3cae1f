package datadir

import "testing"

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
		if got := parseMounts(c.table).losesKeys("/var/lib/etcd", c.keys, c.signs); got != c.lost {
			t.Errorf("%s: lost is %v", name, got)
		}
	}
}

func FuzzMounts(f *testing.F) {
	f.Add(vfsRoot + volume)
	f.Add("1 0 - \n - \n")
	f.Fuzz(func(t *testing.T, text string) {
		if parseMounts(text).losesKeys("/var/lib/etcd", "/var/lib/etcd", containerEvidence{runtime: true}) {
			t.Error("a directory is lost while it remains")
		}
	})
}
