package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/security/authn"
)

// A context without a key reaches the member on this host through its admin socket. To reach the
// other members, a command borrows the host's admin certificate through that socket, and keeps it
// in files that exist only in the memory of its process.

// IssueAdminHint tells the user how to get a certificate that does not depend on an admin socket.
const IssueAdminHint = "run `holdfast cert issue admin --name NAME --out DIR` on a running member's host, and pass the files with --cacert, --client-cert and --client-key"

// IsTLS reports whether an endpoint is a TCP port with TLS.
func IsTLS(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }

// loan holds the borrowed certificate of a Target. Copies of the Target share it.
type loan struct {
	mu    sync.Mutex
	last  admintypes.HostCredential
	paths [3]string  // the CA, certificate and key of last
	files []*os.File // never closed, because a request may still read previous files
}

// borrow returns c with the host's admin certificate from the first of sockets that responds, and
// the client URLs of all members.
func (l *loan) borrow(c contexts.Context, sockets []string) (contexts.Context, []string, error) {
	local := adminclient.New(adminclient.Options{Endpoints: sockets, Env: ClientEnv()})
	got, err := api.HostCredential.Call(context.Background(), local, api.None{})
	if err != nil {
		return c, nil, WithHint(fmt.Errorf("%w, and its member did not provide a certificate for other members: %v", ErrNoAdminKey, err),
			"start the member on this host and run the command as root, or "+IssueAdminHint)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paths[0] == "" || got.CA != l.last.CA || got.Cert != l.last.Cert {
		var paths [3]string
		for i, text := range []string{got.CA, got.Cert, got.Key} {
			f, err := memoryFile(text)
			if err != nil {
				return c, nil, WithHint(fmt.Errorf("cannot keep this host's admin certificate in memory: %w", err), IssueAdminHint)
			}
			l.files, paths[i] = append(l.files, f), f.Name()
		}
		l.last, l.paths = got, paths
	}
	if c.CertFile, c.KeyFile = l.paths[1], l.paths[2]; c.CAFile == "" {
		c.CAFile = l.paths[0]
	}
	return c, got.Endpoints, nil
}

// loaned returns the loan of t. It must be called before t is copied.
func (t *Target) loaned() *loan {
	if t.loan == nil {
		t.loan = new(loan)
	}
	return t.loan
}

// Borrowed reports whether the certificate of c, a result of Resolve, exists only in this process.
func (t *Target) Borrowed(c contexts.Context) bool {
	l := t.loaned()
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.files, func(f *os.File) bool { return f.Name() == c.KeyFile })
}

// LiveSocket returns the first of sockets that accepts a connection and has a trusted server.
func LiveSocket(ctx context.Context, sockets []string) (endpoint string, err error) {
	for _, e := range sockets {
		c, failed := authn.DialLocal(ctx, strings.TrimPrefix(e, contexts.SocketScheme))
		if failed == nil {
			return e, c.Close()
		}
		err = errors.Join(err, failed)
	}
	return "", WithHint(err, adminclient.SocketHint(err))
}

// SocketEndpoint is like LiveSocket, but the result works in etcd's client even if the path is
// long. It is valid while t is reachable.
func (t *Target) SocketEndpoint(ctx context.Context, sockets []string) (string, error) {
	endpoint, err := LiveSocket(ctx, sockets)
	if err != nil {
		return "", err
	}
	address, dir, err := authn.ShortAddress(strings.TrimPrefix(endpoint, contexts.SocketScheme))
	if dir != nil {
		l := t.loaned()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.files = append(l.files, dir)
	}
	return contexts.SocketScheme + address, err
}

// ErrNoAdminKey means that a command needs a certificate, and could not borrow one from the member.
var ErrNoAdminKey = errors.New("this host has no admin key")

// Inherit lets a program that replaces this process use the borrowed certificate and the result of
// SocketEndpoint. The caller must keep t reachable until that program starts.
func (t *Target) Inherit() (err error) {
	l := t.loaned()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.files {
		err = errors.Join(err, keepAcrossExec(f))
	}
	return err
}

// withCertificate returns c with a borrowed certificate if c needs one to reach its endpoints.
func (t *Target) withCertificate(c contexts.Context) (contexts.Context, error) {
	if c.CertFile != "" || !slices.ContainsFunc(c.Endpoints, IsTLS) {
		return c, nil
	}
	own, err := CurrentContext(c.Name)
	if err != nil || !own.Local() {
		return c, nil
	}
	with, members, err := t.loaned().borrow(c, own.Sockets())
	switch {
	case own.Name != "" && c.CAFile == own.CAFile: // only members pass verification, and they require a certificate
		return with, err
	case err == nil && (own.Name != "" || slices.ContainsFunc(c.Endpoints, func(e string) bool { return slices.Contains(members, e) })):
		return with, nil
	}
	return c, nil
}

// ResolveNetwork is like Resolve, but replaces admin sockets with the client URLs of all members.
func (t *Target) ResolveNetwork() (contexts.Context, error) {
	c, err := t.Resolve()
	if err != nil || len(c.Endpoints) == 0 || len(c.Network()) > 0 {
		return c, err
	}
	return t.Borrow(c)
}

// Borrow returns c with the host's admin certificate from an admin socket of c, and with the client
// URLs of all members as its endpoints.
func (t *Target) Borrow(c contexts.Context) (contexts.Context, error) {
	c.CAFile = ""
	c, members, err := t.loaned().borrow(c, c.Sockets())
	c.Endpoints = members
	return c, err
}

// ResolveAll is like Resolve, for commands that query every endpoint. Unless the user has specified
// endpoints, it adds the other members to a context without a key.
func (t *Target) ResolveAll() (contexts.Context, error) {
	c, err := t.Resolve()
	if err != nil || !c.Local() || t.WithEnvironment().Endpoints != "" {
		return c, err
	}
	all, err := t.ResolveNetwork()
	if len(all.Endpoints) == 1 { // the socket reaches the only member
		return c, nil
	}
	return all, err
}
