package cmdutil

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestBorrowedKeyStaysWithEtcdctl(t *testing.T) {
	f, err := memoryFile("key")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := keepAcrossExec(f); err != nil {
		t.Fatal(err)
	}
	KeepFromChildren("", "/etc/key.pem", f.Name())
	if flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC == 0 {
		t.Errorf("a child of etcdctl would inherit the key: flags %d, %v", flags, err)
	}
}
