package doctor

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestDataVolumeNeedsKey(t *testing.T) {
	t.Parallel()
	const table = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:16 / /store/volume rw - xfs /dev/sdb rw\n"
	for _, test := range []struct {
		system, command, file string
		want                  bool
	}{
		{system: "etcd", command: "etcd --data-dir /store/volume", want: true},
		{system: "etcd", command: "etcd --config-file /etc/etcd.yaml", want: true},
		{system: "etcd", command: "etcd --data-dir /store/volume/sub"},
		{system: "etcd", command: "etcd --data-dir /store/volume", file: "store/volume.kek"},
		{system: "etcd", command: "etcd --data-dir /store/volume", file: "store/volume/KEYRING"},
		{system: "etcd", command: "etcd --config-file /etc/etcd.yaml --seal-kek file:/etc/key"},
		{system: "consul", command: "consul agent -server -data-dir /store/volume", want: true},
		{system: "consul", command: "consul agent -server -data-dir /store/volume -seal-kek file:/etc/key"},
		{system: "consul", command: "consul agent -data-dir /store/volume"},
	} {
		disk := fstest.MapFS{
			"proc/self/mountinfo":   {Data: []byte(table)},
			"store/volume/sub/file": {},
			"etc/etcd.yaml":         {Data: []byte("data-dir: /store/volume\n")},
			"member.service":        {Data: []byte("[Service]\nExecStart=/usr/bin/" + test.command + "\n")},
		}
		if test.file != "" {
			disk[test.file] = &fstest.MapFile{}
		}

		findings := found(t, hostOf(test.system, disk, "member.service"))
		got := slices.ContainsFunc(findings, func(f string) bool { return strings.HasPrefix(f, "data-volume-needs-key") })
		if got != test.want {
			t.Errorf("%s %s: got %v, want the finding: %v", test.command, test.file, findings, test.want)
		}
	}
}
