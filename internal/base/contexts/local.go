package contexts

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// A context without a key uses only the fields that earlier releases know, because they reject a
// file with an unknown key.

// ServiceSocket is the admin socket of the service that the OS packages create.
const ServiceSocket = "/run/holdfast-admin/admin.sock"

// SocketScheme precedes the path in the endpoint of a Unix socket without TLS.
const SocketScheme = "unix://"

// IsSocket reports whether an endpoint is a Unix socket without TLS.
func IsSocket(endpoint string) bool { return strings.HasPrefix(endpoint, SocketScheme) }

// Local reports whether c is a context that authenticates on an admin socket instead of with a key.
func (c Context) Local() bool {
	return c.CertFile == "" && len(c.Endpoints) > 0 && IsSocket(c.Endpoints[0])
}

// Sockets returns the endpoints that are Unix sockets without TLS.
func (c Context) Sockets() []string {
	return slices.DeleteFunc(slices.Clone(c.Endpoints), func(e string) bool { return !IsSocket(e) })
}

// Network returns all other endpoints.
func (c Context) Network() []string { return slices.DeleteFunc(slices.Clone(c.Endpoints), IsSocket) }

func (c Context) hasSocket(endpoint string) bool {
	return IsSocket(endpoint) && slices.Contains(c.Endpoints, endpoint)
}

// sharesSocket reports whether other belongs to another cluster, but names an admin socket of c.
func (c Context) sharesSocket(other Context) bool {
	return other.Name != c.Name && slices.ContainsFunc(other.Endpoints, c.hasSocket)
}

// withoutSockets returns the contexts after c has taken over its admin sockets. A socket does not
// identify its cluster, so the context of its previous cluster would reach the cluster of c. A context
// that is left with neither a socket nor a key is omitted.
func (f File) withoutSockets(c Context) (kept []Context) {
	for _, other := range f.Contexts {
		if c.sharesSocket(other) {
			other.Endpoints = slices.DeleteFunc(slices.Clone(other.Endpoints), c.hasSocket)
			if other.CertFile == "" && !other.Local() {
				continue
			}
		}
		kept = append(kept, other)
	}
	return kept
}

// SaveLocal writes c as a context without a key, with the cluster's roots in ca. It leaves the
// files of a previous key in place.
func SaveLocal(dir string, c Context, ca []byte) error {
	base := filepath.Join(dir, "holdfast", "contexts", c.Name, "local")
	if err := os.MkdirAll(base, 0o700); err != nil {
		return err
	}
	c.CAFile, c.CertFile, c.KeyFile = filepath.Join(base, "ca.pem"), "", ""
	if have, err := userfile.ReadConfig(c.CAFile); err != nil || !bytes.Equal(have, ca) {
		if err := atomicfile.Write(c.CAFile, ca, 0o600); err != nil {
			return err
		}
	}
	unlock, err := lock(dir)
	if err != nil {
		return err
	}
	defer unlock()
	f, err := Load(dir)
	if err != nil {
		return err
	}
	if have, err := f.Get(c.Name); err == nil && have.Local() {
		return f.touch(dir, c)
	}
	return f.put(dir, c)
}

// Key is a private key that Save has written.
type Key struct {
	Context           string // name of the context, which may no longer be listed
	KeyFile, CertFile string
}

// Keys returns all keys under dir, including previous keys and the keys of unlisted contexts.
func Keys(dir string) (keys []Key) {
	all := filepath.Join(dir, "holdfast", "contexts")
	found, _ := fs.Glob(os.DirFS(all), "*/*/key.pem") // the pattern is valid
	for _, name := range found {
		context, _, _ := strings.Cut(name, "/")
		file := filepath.Join(all, name)
		keys = append(keys, Key{Context: context, KeyFile: file, CertFile: filepath.Join(filepath.Dir(file), "cert.pem")})
	}
	return keys
}

// Delete durably deletes the key and the files next to it. The key is deleted first, so that Keys
// never returns a key whose certificate is gone.
func (k Key) Delete() error {
	set := filepath.Dir(k.KeyFile)
	if err := os.Remove(k.KeyFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.RemoveAll(set); err != nil {
		return err
	}
	return fsync.Dir(filepath.Dir(set))
}

const noKeysName = "no-admin-key"

// ForbidKeys records that the members of this user must not create admin keys under dir. The record
// outlives contexts and data directories, which a restore or a failover replaces.
func ForbidKeys(dir string) error {
	own := filepath.Join(dir, "holdfast")
	return atomicfile.Write(filepath.Join(own, noKeysName), []byte("While this file exists, `holdfast server` creates no admin key here, unless auth.admin-key is file.\n"), 0o600)
}

// KeysForbidden reports whether ForbidKeys was called for dir.
func KeysForbidden(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "holdfast", noKeysName))
	return err == nil
}
