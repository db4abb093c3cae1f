package authn

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/base/userfile"
)

func peerCredentialsSupported() error { return nil }

// overflowID is the user and group ID that the kernel reports for all IDs that have no mapping in
// the user namespace of this process.
const overflowID = 65534

// PeerOf returns the peer of a Unix socket connection. An ID that has no mapping in this user
// namespace matches no user or group.
func PeerOf(c net.Conn) (LocalPeer, error) {
	socket, ok := c.(*net.UnixConn)
	if !ok {
		return LocalPeer{}, errors.New("not a Unix socket")
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return LocalPeer{}, err
	}
	var cred *unix.Ucred
	var groups []uint32
	var credErr error
	err = raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		groups = peerGroups(fd)
	})
	if err = errors.Join(err, credErr); err != nil {
		return LocalPeer{}, err
	}
	p := LocalPeer{UID: cred.Uid, Groups: append(groups, cred.Gid)}
	if p.UID == overflowID && !mapsAllIDs("/proc/self/uid_map") {
		p.UID = math.MaxUint32
	}
	if slices.Contains(p.Groups, overflowID) && !mapsAllIDs("/proc/self/gid_map") {
		p.Groups = slices.DeleteFunc(p.Groups, func(g uint32) bool { return g == overflowID })
	}
	return p, nil
}

// mapsAllIDs reports whether an ID map is that of the initial user namespace.
func mapsAllIDs(file string) bool {
	text, err := userfile.ReadFile(file, 64<<10)
	return err == nil && slices.Equal(strings.Fields(string(text)), []string{"0", "0", "4294967295"})
}

// peerGroups returns the supplementary groups of a socket's peer. It returns none before Linux
// 4.13. Package unix has no function that reads an option of variable length.
func peerGroups(fd uintptr) []uint32 {
	groups := make([]uint32, 64)
	for range 2 { // a failed call reports the required size
		size := uint32(4 * len(groups))
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS, uintptr(unsafe.Pointer(&groups[0])), uintptr(unsafe.Pointer(&size)), 0)
		if errno == 0 {
			return groups[:size/4]
		}
		groups = make([]uint32, size/4+1)
	}
	return nil
}

// ShortAddress returns a socket address for path. If path is too long, the address refers to dir,
// which the caller must keep open while it uses the address. Otherwise, dir is nil.
func ShortAddress(path string) (address string, dir *os.File, err error) {
	if len(path) <= maxSocketAddress {
		return path, nil, nil
	}
	if dir, err = os.OpenFile(filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0); err != nil {
		return "", nil, err
	}
	if address = fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)); len(address) > maxSocketAddress {
		return "", nil, errors.Join(fmt.Errorf("the file name of the socket %s is too long", path), dir.Close())
	}
	return address, dir, nil
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }
