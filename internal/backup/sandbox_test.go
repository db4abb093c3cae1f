package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// unitMounts is the mount table of a service with ProtectSystem=strict, ProtectHome=yes,
// PrivateTmp=yes and two ReadWritePaths=.
const unitMounts = `301 280 254:1 / / ro,nosuid,relatime shared:150 master:1 - ext4 /dev/vda1 rw
302 301 0:22 / /run ro,nosuid,nodev shared:151 - tmpfs tmpfs rw,mode=755
303 301 0:22 /systemd/inaccessible/dir /home ro,nosuid,nodev,noexec shared:152 - tmpfs tmpfs rw
304 301 254:1 /tmp/systemd-private-5f-holdfast.service-Ab/tmp /tmp rw,nosuid shared:153 - ext4 /dev/vda1 rw
305 301 254:1 /var/tmp/systemd-private-5f-holdfast.service-Cd/tmp /var/tmp rw,nosuid - ext4 /dev/vda1 rw
306 301 254:1 /var/lib/holdfast /var/lib/holdfast rw,nosuid - ext4 /dev/vda1 rw
307 301 0:24 / /dev/shm rw,nosuid,nodev - tmpfs tmpfs rw
308 301 0:50 / /mnt/backups ro - nfs4 nas:/backups rw
309 308 0:50 / /mnt/backups rw - nfs4 nas:/backups rw
310 301 254:1 /srv/my\040backups /srv/my\040backups rw - ext4 /dev/vda1 rw
a line that is cut
`

func TestSandboxRefuses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		dir  string
		want error
		hint string
	}{
		{"/tmp", errLostAtStop, "PrivateTmp="},
		{"/var/tmp/backups", errLostAtStop, "PrivateTmp="},
		{"/dev/shm/backups", errLostAtStop, "in-memory file system"},
		{"/run/backups", errLostAtStop, "in-memory file system"},
		{"/home/anna/backups", errSandboxed, "ProtectHome="},
		{"/var/backups", errSandboxed, `ReadWritePaths="/var/backups"`},
		{"/mnt/backups2", errSandboxed, "ReadWritePaths="},
		{"/tmpfiles", errSandboxed, "ReadWritePaths="},
		{"/mnt/backups", nil, ""},
		{"/mnt/backups/production", nil, ""},
		{"/srv/my backups", nil, ""},
		{"/var/lib/holdfast/backups", nil, ""},
	} {
		err := sandboxOf(unitMounts).refuse(c.dir)
		if !errors.Is(err, c.want) || err != nil && !strings.Contains(fault.From(err).Hint, c.hint) {
			t.Errorf("%s: got %#v, want %v with %q", c.dir, err, c.want, c.hint)
		}
	}
}

func TestSandboxFollowsLinks(t *testing.T) {
	t.Parallel()
	dir := userfile.WithoutLinks(t.TempDir())
	private, link := filepath.Join(dir, "private"), filepath.Join(dir, "link")
	if err := errors.Join(os.Mkdir(private, 0o700), os.Symlink(private, link)); err != nil {
		t.Fatal(err)
	}
	s := sandbox{{root: "/", point: "/"}, {root: "/tmp/systemd-private-1/tmp", point: private}}
	if err := checkDirectory(t.Context(), filepath.Join(link, "new"), "", s); !errors.Is(err, errLostAtStop) {
		t.Errorf("through a link: %v", err)
	}
	for _, destination := range []string{filepath.Join(dir, "new"), "s3://bucket" + private} {
		if err := checkDirectory(t.Context(), destination, "", s); err != nil {
			t.Errorf("%s: %v", destination, err)
		}
	}
}

func TestScheduleInsideDataDirectory(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.o.DataDir = t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(l.o.DataDir, link); err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{l.o.DataDir, filepath.Join(l.o.DataDir, "a", "b"), filepath.Join(link, "backups")} {
		if _, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: to}); !errors.Is(err, errLostAtStop) {
			t.Errorf("%s: %v", to, err)
		}
	}
	l.change(backuptypes.ScheduleChange{To: l.o.DataDir + "-backups"})
	l.change(backuptypes.ScheduleChange{To: filepath.Dir(l.o.DataDir)})
}
