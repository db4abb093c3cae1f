package datadir

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/keyfile"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Key is the location of the key encryption key (KEK) that unlocks the keyring.
type Key struct {
	provider   string // see config.Seal.Source
	at         string
	configured bool   // configured by the operator
	inside     bool   // inside the data directory; never the default
	dir        string // the data directory
	env        Env
}

// String returns the location in the syntax of --seal-kek.
func (k Key) String() string { return k.provider + ":" + k.at }

// Inside reports whether the key is in the data directory, which requires an explicit choice by the
// operator.
func (k Key) Inside() bool { return k.inside }

// kekLocations lists the candidate locations of the KEK: the configured location, or else the
// default locations in order of preference.
func (d *Dir) kekLocations(c *config.Config) ([]Key, error) {
	if c.Seal.KEK != "" {
		k, err := locate(d.dir, d.env, c.Seal.KEK, false)
		return []Key{k}, err
	}
	places := []Key{{provider: "file", at: d.dir + ".kek", dir: d.dir, env: d.env}}
	if d.env.UserConfigDir != "" {
		sum := sha256.Sum256([]byte(d.dir))
		at := filepath.Join(d.env.UserConfigDir, "holdfast", "kek", filepath.Base(d.dir)+"-"+hex.EncodeToString(sum[:6])+".kek")
		if !Within(d.dir, at) { // a service user's home may be the data directory
			places = append(places, Key{provider: "file", at: at, dir: d.dir, env: d.env})
		}
	}
	if c.Mode == config.ModeServer {
		slices.Reverse(places)
	}
	return places, nil
}

// Within reports whether path is dir or below it, after resolving symbolic links.
func Within(dir, path string) bool {
	for _, p := range []string{path, userfile.WithoutLinks(path)} {
		for _, d := range []string{dir, userfile.WithoutLinks(dir)} {
			if rel, err := filepath.Rel(d, p); err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator)) {
				return true
			}
		}
	}
	return false
}

func (k Key) exists() bool {
	_, err := os.Stat(k.at)
	return k.provider != "file" || err == nil
}

// makeKEK opens the KEK for a new keyring. If there is no KEK, makeKEK creates a KEK in the first
// location that is writable and as durable as the data.
func (d *Dir) makeKEK(places []Key) (*source, error) {
	d.warnEphemeralData()
	if i := slices.IndexFunc(places, Key.exists); i >= 0 {
		if d.key = places[i]; d.key.configured || !d.knownPlacement(d.key).discards() {
			return d.key.load(true, nil)
		}
		places = places[i : i+1] // refuse it, because a new key must not take the place of a provider
	}
	var tried []error
	for _, k := range places {
		d.key = k
		err := k.checkDurable()
		if err == nil {
			var s *source
			if s, err = k.load(true, nil); err == nil || k.configured {
				return s, err
			}
		}
		tried = append(tried, err)
	}
	return nil, fault.Advise(fmt.Errorf("%w: %w", ErrKeyLocation, errors.Join(tried...)), ErrKeyLocation.WithHint("%s", d.key.locationHint()))
}

// openRing unlocks the keyring with the key that findKey finds.
func (d *Dir) openRing(places []Key) error {
	var ring *seal.Keyring
	var s *source
	named, found, err := d.findKey(places, func(k Key) (err error) {
		ring, s, err = d.openWith(k)
		return err
	})
	if d.key = named; err != nil {
		return err
	}
	switch {
	case found.at == named.at:
	case named.isPrevious(found):
		d.env.Log.Warn("the key file does not open this data directory, but its previous content does; do not delete that file yet", "key", named.at, "previous", found.at,
			"hint", "run `holdfast seal status`")
	default:
		d.key = found
		d.env.Log.Warn("the data directory was renamed or moved without its key encryption key (KEK); do not delete this key, because it unlocks the directory", "key", found.at, "data-dir", d.dir, "expected-at", named.at)
	}
	d.ring = ring
	d.keys = newKeys(d, s)
	return nil
}

// findKey calls try with the locations that a start tries, until try succeeds. It returns the
// location where the key should be, and the location where the key was found.
//
// After each of places, findKey tries its previous contents, because another member that shares the
// file may have replaced it. Finally, findKey tries the other keys in the default locations, because
// the data directory may have been renamed.
func (d *Dir) findKey(places []Key, try func(Key) error) (named, found Key, err error) {
	var first error
	for _, k := range places {
		err := try(k)
		if err == nil {
			return k, k, nil
		}
		for _, previous := range k.previous() {
			if try(previous) == nil {
				return k, previous, nil
			}
		}
		if !isWrongKey(err) {
			return k, Key{}, err
		}
		if first == nil || errors.Is(first, fs.ErrNotExist) && !errors.Is(err, fs.ErrNotExist) {
			first, named = err, k
		}
	}
	for _, k := range d.otherKeys(places) {
		if try(k) != nil {
			continue
		}
		if named.configured {
			return named, Key{}, fault.Advise(first, errOtherKey.WithHint("the correct key is %s: start with --seal-kek %s", k.at, k))
		}
		return named, k, nil
	}
	return named, Key{}, first
}

var errOtherKey = fault.New(fault.Conflict, "the data directory is encrypted with a different key")

// isWrongKey reports whether trying another key might fix err.
func isWrongKey(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, seal.ErrWrongKEK)
}

// openWith opens the keyring with the key in one location. It does not change d.
func (d *Dir) openWith(k Key) (*seal.Keyring, *source, error) {
	if err := d.refuseLinkedKey(k); err != nil {
		return nil, nil, err
	}
	s, err := k.load(false, nil)
	if err != nil {
		return nil, nil, fmt.Errorf("sealing key: %w", err)
	}
	keks, unread := s.keks()
	ring, err := seal.OpenKeyring(d.base, d.dir, keks...)
	if unread != nil && errors.Is(err, seal.ErrWrongKEK) {
		return nil, nil, fmt.Errorf("sealing key: %w", unread)
	}
	return ring, s, err
}

// isPrevious reports whether other is a previous content of the key file.
func (k Key) isPrevious(other Key) bool {
	return strings.HasPrefix(other.at, k.at+keyfile.PreviousSuffix)
}

// otherKeys lists the key files in the default locations that are named after other data
// directories.
func (d *Dir) otherKeys(tried []Key) (out []Key) {
	defaults, _ := d.kekLocations(&config.Config{}) // only a configured location can be invalid
	for _, d := range defaults {
		found, _ := filepath.Glob(filepath.Join(escapeGlob(filepath.Dir(d.at)), "*.kek")) // the pattern is well formed
		for _, at := range found {
			if !slices.ContainsFunc(tried, func(k Key) bool { return k.at == at }) {
				out = append(append(out, d.sibling(at)), d.sibling(at).previous()...)
			}
		}
	}
	return out
}

// escapeGlob returns dir with the special characters of Glob escaped.
func escapeGlob(dir string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(dir)
}

// protects describes what encryption at rest protects when the key is in this location.
func (k Key) protects() string {
	switch {
	case k.inside:
		return "protects nothing, because the key is in the data directory"
	case k.provider == "tpm":
		return "protects a stolen disk and copies of it, but not a stolen host"
	case keyprovider.Is(k.provider):
		return "protects a stolen disk and copies of it, as long as the provider rejects requests from elsewhere"
	case k.provider == "env", k.provider == "credential":
		return "protects copies of the data directory, and also the disk if the service manager stores the key elsewhere"
	case k.provider == "passphrase-file":
		return "protects the data as long as the passphrase file is stored elsewhere"
	case k.provider == "recovery-file":
		return "protects the data as long as the recovery code file is stored elsewhere"
	}
	if p, err := k.placement(); err == nil && p.Apart {
		return "protects a stolen or discarded data disk"
	}
	return "protects discarded files but not a stolen disk, because the key is on the same device"
}
