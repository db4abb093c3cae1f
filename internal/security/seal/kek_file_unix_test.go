//go:build unix

package seal

import (
	"io/fs"
	"syscall"
	"testing"
)

type ownedBy struct {
	fs.FileInfo
	user uint32
}

func (o ownedBy) Sys() any { return &syscall.Stat_t{Uid: o.user} }

// TestWidestMode: only who is not root may need a group to read a key file of root.
func TestWidestMode(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		owner uint32
		user  int
		want  fs.FileMode
	}{{0, 0, 0o400}, {0, 1000, 0o440}, {1000, 1000, 0o400}, {1000, 0, 0o400}} {
		if got := maxKeyFileMode(ownedBy{user: test.owner}, test.user); got != test.want {
			t.Errorf("file of %d, read by %d: %04o, want %04o", test.owner, test.user, got, test.want)
		}
	}
}
