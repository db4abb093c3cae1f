package authn

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// This file authenticates both ends of a Unix socket by the credentials that the kernel reports.

// ErrNoPeerCredentials means that this operating system cannot identify the peer of a Unix socket.
var ErrNoPeerCredentials = errors.New("peer credentials of Unix sockets are supported only on Linux")

// ErrUntrustedSocket means that another user could have put a socket in place of the intended one.
var ErrUntrustedSocket = fault.New(fault.Denied, "the socket is served by an untrusted user")

// LocalPeer is the process at the other end of a Unix socket, as of the time it connected.
type LocalPeer struct {
	UID    uint32
	Groups []uint32 // the primary group and the supplementary groups
}

// String returns the name of the peer's user in logs and audit events.
func (p LocalPeer) String() string {
	name := "unknown"
	if u, err := user.LookupId(strconv.FormatUint(uint64(p.UID), 10)); err == nil {
		name = u.Username
	}
	return fmt.Sprintf("local:%s (uid %d)", name, p.UID)
}

// IsOwnUser reports whether the peer runs as root or as the user of this process.
func (p LocalPeer) IsOwnUser() bool { return p.UID == 0 || int64(p.UID) == int64(os.Geteuid()) }

// LocalAdmins selects the users that an admin socket accepts. The zero value accepts root and the
// user of this process.
type LocalAdmins struct {
	groups []uint32
}

// NewLocalAdmins returns the LocalAdmins that also accept the members of group, which is a name or
// a numeric ID. An empty group adds no users.
func NewLocalAdmins(group string) (*LocalAdmins, error) {
	if group == "" {
		return &LocalAdmins{}, nil
	}
	id, err := strconv.ParseUint(group, 10, 32)
	if err != nil {
		g, unknown := user.LookupGroup(group)
		if unknown != nil {
			return nil, fmt.Errorf("%w: %w; create the group, or specify its numeric ID", ErrConfig, unknown)
		}
		if id, err = strconv.ParseUint(g.Gid, 10, 32); err != nil {
			return nil, fmt.Errorf("%w: the group %s has no numeric ID", ErrConfig, group)
		}
	}
	return &LocalAdmins{groups: []uint32{uint32(id)}}, nil
}

var errNotLocalAdmin = errors.New("the user is not a local admin")

// principal returns the principal of p, or an error if p is not an admin. The principal is an admin
// without a certificate, which all releases can decode from the Raft log and authorize.
func (a *LocalAdmins) principal(p LocalPeer) (policy.Principal, error) {
	if !p.IsOwnUser() && !slices.ContainsFunc(p.Groups, func(g uint32) bool { return slices.Contains(a.groups, g) }) {
		return policy.Principal{}, &refusal{err: errNotLocalAdmin, reason: p.String() + " is not root, the member's user or in the admin group"}
	}
	return policy.NewHolder(p.String(), policy.Certificate{}, policy.RoleAdmin, false), nil
}

// IsLocalAdmin reports whether an admin socket has authenticated who.
func IsLocalAdmin(who policy.Principal) bool {
	_, certified := who.Certificate()
	return who.Kind() == policy.Holder && who.IsAdmin() && !certified
}

// acceptLocal authenticates a client of an admin socket before it reads any of the client's data.
func (g *Gate) acceptLocal(ctx context.Context, c *conn) (*route, net.Conn, error) {
	peer, err := PeerOf(c.Conn)
	if err != nil {
		return nil, nil, err
	}
	who, err := g.options.Local.principal(peer)
	if err != nil {
		return nil, nil, err
	}
	to, err := g.plainRoute(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	c.live, c.budget = Live{Side: g.options.Side, Principal: who, Remote: c.RemoteAddr()}, -1
	g.options.Registry.add(c)
	return to, c, nil
}

// Listen creates an admin socket at path, which may be longer than a socket address. It replaces a
// stale socket, but not a socket that still accepts connections or another kind of file.
//
// If a group is configured, all users may connect, because a service usually cannot change the
// group of a file. The gate never relies on the file's mode.
func (a *LocalAdmins) Listen(ctx context.Context, path string) (net.Listener, error) {
	address, dir, err := ShortAddress(path)
	if err != nil {
		return nil, err
	}
	l := &localListener{dir: dir}
	mode := fs.FileMode(0o600)
	if len(a.groups) > 0 {
		mode = 0o666
	}
	if err = peerCredentialsSupported(); err == nil {
		err = removeStale(ctx, address)
	}
	if err == nil {
		l.Listener, err = new(net.ListenConfig).Listen(ctx, "unix", address)
	}
	if err == nil {
		err = os.Chmod(path, mode)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// localListener keeps the directory of its address open, so that Close can remove the socket.
type localListener struct {
	net.Listener
	dir *os.File // may be nil
}

// Close implements net.Listener.
func (l *localListener) Close() (err error) {
	if l.Listener != nil {
		err = l.Listener.Close()
	}
	if l.dir != nil {
		l.dir.Close() // nothing was written, and Close may be called twice
	}
	return err
}

// maxSocketAddress is the length in bytes of the longest path that fits into a socket address.
const maxSocketAddress = 107

// DialLocal connects to the Unix socket at path, and checks who serves it. The server must run as
// root, as the user of this process, or as a user to whom one of them has given the socket's
// directory. On systems without peer credentials, which have no admin sockets, nothing is checked.
func DialLocal(ctx context.Context, path string) (net.Conn, error) {
	address, dir, err := ShortAddress(path)
	if err != nil {
		return nil, err
	}
	if dir != nil {
		defer dir.Close()
	}
	c, err := new(net.Dialer).DialContext(ctx, "unix", address)
	if err != nil {
		return nil, err
	}
	peer, err := PeerOf(c)
	if errors.Is(err, ErrNoPeerCredentials) {
		return c, nil
	}
	if err == nil && !peer.IsOwnUser() {
		err = checkSocketPath(path, peer)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// checkSocketPath returns an error unless peer owns the socket, and every part of its path that
// belongs to peer is in a directory where other users cannot create files.
func checkSocketPath(path string, peer LocalPeer) error {
	socket, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	refused := ErrUntrustedSocket.WithHint("%s is served by %s at a path that other users could have taken, so nothing was sent. "+
		"Run the command as that user, or move the socket to a directory such as /run/NAME that only that user can write to", path, peer)
	given := false
	for at := socket; at != filepath.Dir(at); at = filepath.Dir(at) {
		info, err := os.Lstat(at)
		if err != nil {
			return err
		}
		parent, err := os.Stat(filepath.Dir(at))
		if err != nil {
			return err
		}
		switch owner := (LocalPeer{UID: ownerOf(info)}); {
		case owner.IsOwnUser():
		case owner.UID != peer.UID, ownerOf(parent) != peer.UID && parent.Mode().Perm()&0o002 != 0:
			return refused
		default:
			given = true
		}
	}
	if !given {
		return refused
	}
	return nil
}
