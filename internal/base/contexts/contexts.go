// Package contexts stores a user's client contexts. A context holds the endpoints of a cluster and
// the certificate or admin socket used to access it, so that `holdfast ctl` works without flags for
// the user who started the server.
//
// The package manages the file client.yaml in the user's configuration directory and the PEM files
// next to it, all with mode 0600. It does not issue certificates or open connections.
//
// A context is named after its cluster ID. Files are replaced atomically, and an unknown key is an
// error.
package contexts

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Context holds the settings that a user needs to connect to one cluster.
type Context struct {
	// Name is the cluster ID as 16 hex digits.
	Name string `yaml:"name"`
	// Endpoints are client URLs. In a context without a key, they follow the unix:// URLs of the
	// admin sockets on this host; see Local.
	Endpoints []string `yaml:"endpoints"`
	// CAFile, CertFile and KeyFile are the PEM files for the cluster's root certificate, the client
	// certificate chain, and its private key.
	CAFile   string `yaml:"ca-file"`
	CertFile string `yaml:"cert-file"`
	KeyFile  string `yaml:"key-file"`
}

// File is the content of client.yaml.
type File struct {
	// Current is the name of the context that is used without --context.
	Current  string    `yaml:"current"`
	Contexts []Context `yaml:"contexts"`
}

// ErrNone means that there is no context yet.
var ErrNone = errors.New("no client context: run this command as the user who started `holdfast server` on this host (root, if it runs as the packaged service), or pass --endpoints, --cacert, a client certificate and its key; a service without a home directory logs the location of its context")

const fileName = "client.yaml"

// ServiceDir is the configuration directory of the service user that the OS packages create.
// Commands run as root also look for contexts there.
const ServiceDir = "/var/lib/holdfast/.config"

// UserDir returns the current user's configuration directory. It uses the environment and falls
// back to the home directory in the user database, because a service may run without HOME.
func UserDir() (string, error) {
	dir, err := os.UserConfigDir()
	if err == nil {
		return dir, nil
	}
	u, userErr := user.Current()
	if userErr != nil || !filepath.IsAbs(u.HomeDir) {
		return "", err
	}
	return filepath.Join(u.HomeDir, ".config"), nil
}

// Load reads the contexts under dir, the user's configuration directory. A missing file is treated
// as empty.
func Load(dir string) (File, error) {
	var f File
	data, err := userfile.ReadConfig(filepath.Join(dir, "holdfast", fileName))
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return f, err
	}
	if err := userfile.DecodeYAML(data, &f); err != nil {
		return f, fmt.Errorf("%s: %w", filepath.Join(dir, "holdfast", fileName), err)
	}
	return f, nil
}

// Get returns the context with the given name or unique name prefix. An empty name selects the
// current context.
func (f File) Get(name string) (Context, error) {
	if name == "" {
		name = f.Current
	}
	var found []Context
	have := make([]string, len(f.Contexts))
	for i, c := range f.Contexts {
		if c.Name == name {
			return c, nil
		}
		if name != "" && strings.HasPrefix(c.Name, name) {
			found = append(found, c)
		}
		have[i] = c.Name
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(have) == 0 && name == "":
		return Context{}, ErrNone
	case len(have) == 0:
		have = []string{"none"}
	case name == "":
		return Context{}, fmt.Errorf("no current client context; select one with `holdfast context use NAME` (available: %s)", strings.Join(have, ", "))
	}
	return Context{}, fmt.Errorf("no client context %q (available: %s)", name, strings.Join(have, ", "))
}

// Credentials holds the PEM data of a context.
type Credentials struct{ CA, Cert, Key []byte }

// Prepare creates the directories under dir and checks that they are writable.
func Prepare(dir string) error {
	own := filepath.Join(dir, "holdfast")
	if err := os.MkdirAll(own, 0o700); err != nil {
		return err
	}
	return atomicfile.CheckDir(own)
}

// Save writes c and its credentials, filling in the file names. Each set of credentials gets its
// own directory, so that the certificate and key always match, even for a program that reads them
// concurrently.
func Save(dir string, c Context, p Credentials) error {
	if err := os.MkdirAll(filepath.Join(dir, "holdfast"), 0o700); err != nil {
		return err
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
	before, _ := f.Get(c.Name) // the context may not exist yet
	sum := sha256.Sum256(p.Cert)
	all := filepath.Join(dir, "holdfast", "contexts", c.Name)
	base := filepath.Join(all, hex.EncodeToString(sum[:6]))
	if err := os.MkdirAll(base, 0o700); err != nil {
		return err
	}
	c.CAFile, c.CertFile, c.KeyFile = filepath.Join(base, "ca.pem"), filepath.Join(base, "cert.pem"), filepath.Join(base, "key.pem")
	for _, w := range []struct {
		name string
		data []byte
	}{{c.CAFile, p.CA}, {c.KeyFile, p.Key}, {c.CertFile, p.Cert}} {
		if err := atomicfile.Write(w.name, w.data, 0o600); err != nil {
			return err
		}
	}
	if err := f.put(dir, c); err != nil {
		return err
	}
	return prune(all, base, filepath.Dir(before.CertFile))
}

// prune removes all sets of credentials except the newest and the previous one, which a program may
// still be reading.
func prune(all string, keep ...string) error {
	entries, err := os.ReadDir(all)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if set := filepath.Join(all, e.Name()); !slices.Contains(keep, set) {
			err = errors.Join(err, os.RemoveAll(set))
		}
	}
	return err
}

// SaveOrigin writes renew.yaml next to a context's certificate, so that `holdfast cert renew` works
// on that directory and on copies of it.
func SaveOrigin(dir, name string, text []byte) error {
	unlock, err := lock(dir)
	if err != nil {
		return err
	}
	defer unlock()
	f, err := Load(dir)
	if err != nil {
		return err
	}
	c, err := f.Get(name)
	if err != nil {
		return err
	}
	file := filepath.Join(filepath.Dir(c.CertFile), "renew.yaml")
	if have, err := userfile.ReadConfig(file); err == nil && bytes.Equal(have, text) {
		return nil
	}
	return rewrite(file, text)
}

// Touch updates the endpoints of an existing context. Members of one cluster on the same host share
// the context, so the order in which they start does not matter.
func Touch(dir string, c Context) error {
	unlock, err := lock(dir)
	if err != nil {
		return err
	}
	defer unlock()
	f, err := Load(dir)
	if err != nil {
		return err
	}
	return f.touch(dir, c)
}

func (f File) touch(dir string, c Context) error {
	if have, err := f.Get(c.Name); err == nil && !f.shouldBecomeCurrent(c) && !slices.ContainsFunc(f.Contexts, c.sharesSocket) && len(have.Endpoints) == len(c.Endpoints) &&
		!slices.ContainsFunc(c.Endpoints, func(e string) bool { return !slices.Contains(have.Endpoints, e) }) {
		return nil
	}
	return f.put(dir, c)
}

func (f File) put(dir string, c Context) error {
	f.Contexts = f.withoutSockets(c)
	yields := f.shouldBecomeCurrent(c)
	f.Contexts = slices.DeleteFunc(slices.Clone(f.Contexts), func(o Context) bool { return o.Name == c.Name })
	f.Contexts = append(f.Contexts, c)
	if yields {
		f.Current = c.Name
	}
	return f.write(dir)
}

// shouldBecomeCurrent reports whether c should become the current context. The result is true if
// there is no current context, or if c has the same address as the current context. A matching
// address implies that the previous member no longer exists. Starting a second server on the host
// does not change the current context.
func (f File) shouldBecomeCurrent(c Context) bool {
	i := slices.IndexFunc(f.Contexts, func(o Context) bool { return o.Name == f.Current })
	if i < 0 {
		return true
	}
	now, next := f.Contexts[i].Network(), c.Network()
	return f.Current != c.Name && (len(now) == 0 || len(next) > 0 && now[0] == next[0])
}

// Use makes the context with the given name or unique name prefix the current context.
func Use(dir, name string) (Context, error) {
	unlock, err := lock(dir)
	if err != nil {
		return Context{}, err
	}
	defer unlock()
	f, err := Load(dir)
	if err != nil {
		return Context{}, err
	}
	c, err := f.Get(name)
	if err != nil {
		return c, err
	}
	f.Current = c.Name
	return c, f.write(dir)
}

// Remove removes a context and its certificates. If it was the current context and exactly one
// context remains, that context becomes current.
func Remove(dir, name string) (Context, error) {
	unlock, err := lock(dir)
	if err != nil {
		return Context{}, err
	}
	defer unlock()
	f, err := Load(dir)
	if err != nil {
		return Context{}, err
	}
	c, err := f.Get(name)
	if err != nil {
		return c, err
	}
	f.Contexts = slices.DeleteFunc(f.Contexts, func(o Context) bool { return o.Name == c.Name })
	if f.Current == c.Name {
		f.Current = ""
	}
	if f.Current == "" && len(f.Contexts) == 1 {
		f.Current = f.Contexts[0].Name
	}
	if err := f.write(dir); err != nil {
		return c, err
	}
	if c.Name == "" || c.Name == "." || c.Name == ".." || filepath.Base(c.Name) != c.Name {
		return c, nil // the name was edited by hand; the server uses only cluster IDs
	}
	return c, os.RemoveAll(filepath.Join(dir, "holdfast", "contexts", c.Name))
}

// Replace removes the context of a cluster that no longer exists. If the removed context was
// current, the context of the successor cluster becomes current. The successor may still accept the
// context's certificate, so Replace keeps it for ReplacedCertificates.
func Replace(dir, gone, successor string) error {
	f, err := Load(dir)
	i := slices.IndexFunc(f.Contexts, func(c Context) bool { return c.Name == gone })
	if err != nil || i < 0 {
		return err
	}
	own, file := filepath.Join(dir, "holdfast"), f.Contexts[i].CertFile
	if filepath.Dir(filepath.Dir(file)) == filepath.Join(own, "contexts", gone) { // Save has written it
		cert, err := userfile.ReadConfig(file)
		if err == nil {
			err = atomicfile.Write(filepath.Join(own, "replaced-"+gone+".pem"), cert, 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if f.Current == gone {
		if _, err := Use(dir, successor); err != nil {
			return err
		}
	}
	_, err = Remove(dir, gone)
	return err
}

// ReplacedCertificates returns the files with the certificates of the contexts that Replace has removed.
func ReplacedCertificates(dir string) []string {
	own := filepath.Join(dir, "holdfast")
	names, _ := fs.Glob(os.DirFS(own), "replaced-*.pem") // the pattern is valid
	for i, name := range names {
		names[i] = filepath.Join(own, name)
	}
	return names
}

func (f File) write(dir string) error {
	data, err := yaml.Marshal(f)
	if err != nil {
		return err
	}
	return rewrite(filepath.Join(dir, "holdfast", fileName), data)
}

// rewrite replaces a file that contains no secret. The file keeps its owner if possible, because root
// may run a command in a user's home.
func rewrite(name string, data []byte) error {
	return atomicfile.Writer{}.Write(name, func(f *os.File) error {
		if info, err := os.Lstat(name); err == nil {
			if uid, gid, ok := atomicfile.Owner(info); ok {
				_ = f.Chown(uid, gid) // any user but root becomes the owner
			}
		}
		_, err := f.Write(data)
		return err
	})
}
