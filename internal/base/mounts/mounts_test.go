package mounts

import "testing"

func TestSeparates(t *testing.T) {
	t.Parallel()
	const (
		root    = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"
		disk    = "2 1 8:16 / /var/lib/etcd rw - xfs /dev/sdb rw\n"
		varDisk = "3 1 8:16 / /var rw - xfs /dev/sdb rw\n"
	)
	for name, test := range map[string]struct {
		table string
		want  bool
	}{
		"root file system":            {root, false},
		"no table":                    {"", false},
		"disk":                        {root + disk, true},
		"disk above the directory":    {root + varDisk, false},
		"bind mount":                  {root + "4 1 8:1 /srv/volume /var/lib/etcd rw - ext4 /dev/sda1 rw\n", true},
		"memory":                      {root + "4 1 0:40 / /var/lib/etcd rw - tmpfs t rw\n", false},
		"ReadWritePaths":              {root + "4 1 8:1 /var/lib/etcd /var/lib/etcd rw - ext4 /dev/sda1 rw\n", false},
		"ReadWritePaths below a disk": {root + varDisk + "4 3 8:16 /lib/etcd /var/lib/etcd rw - xfs /dev/sdb rw\n", false},
		"ReadWritePaths of a disk":    {root + disk + disk, true},
	} {
		if got := Parse(test.table).Separates("/var/lib/etcd", "/var/lib/etcd.kek"); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
