package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// source is what a KEK location yields when it is read. A key file, a variable or a credential holds
// either a key or a list of other locations. The list is outside the data directory, so an attacker
// who can write only to that directory cannot direct a member to another provider.
type source struct {
	entries  []entry
	lines    []string   // the list, if the source holds one
	recovery []seal.KEK // the recovery keys in the list
	stale    bool       // a call to load must not reuse a secret from this source
}

// entry is one KEK of a source, or the reason why it cannot be read.
type entry struct {
	at     Key
	kek    seal.KEK
	err    error
	secret seal.Secret // the content of a passphrase or recovery code file
}

// maxLocations limits the length of a list.
const maxLocations = 8

// holdsText reports whether the location holds a key or a list.
func (k Key) holdsText() bool {
	return k.provider == "file" || k.provider == "env" || k.provider == "credential"
}

func (k Key) readText(create bool) (seal.KeyText, error) {
	switch k.provider {
	case "env":
		return seal.EnvText(k.at)
	case "credential":
		return seal.CredentialText(k.at)
	}
	info, statErr := os.Stat(k.at)
	text, err := seal.FileText(k.at, create)
	if now, nowErr := os.Stat(k.at); err == nil && statErr == nil && nowErr == nil && info.Mode() != now.Mode() && info.Mode()&0o070 != 0 {
		k.env.Log.Warn("the key encryption key (KEK) file was accessible to its group; its mode has been reset to 0400", "key", k.at, "mode", info.Mode().Perm().String())
	}
	return text, err
}

// IsList reports whether the lines of a source name locations rather than a key.
func IsList(lines []string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		_, _, err := config.Seal{KEK: line}.Source()
		return err == nil || strings.HasPrefix(line, seal.RecoveryKeyPrefix)
	})
}

// load reads the location. If create is true, a missing key file is created. The last argument is
// the result of the previous call, or nil.
func (k Key) load(create bool, last *source) (*source, error) {
	if !k.holdsText() {
		e := k.entry(create, last)
		return &source{entries: []entry{e}}, e.err
	}
	if last != nil && (k.provider == "env" || k.provider == "credential" && !last.stale) {
		return k.reload(last), nil // a variable or credential changes only at a restart
	}
	text, err := k.readText(create)
	if err != nil {
		return nil, err
	}
	if !IsList(text.Lines()) {
		e := k.parse(text)
		return &source{entries: []entry{e}}, e.err
	}
	s, err := k.parseList(text.Lines(), last)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k, err)
	}
	return s, nil
}

// reload reads the locations that an unchanged source lists.
func (k Key) reload(last *source) *source {
	if s, err := k.parseList(last.lines, last); err == nil {
		return s
	}
	return last
}

func (k Key) parseList(lines []string, last *source) (*source, error) {
	if len(lines) > maxLocations {
		return nil, fmt.Errorf("the list has more than %d lines", maxLocations)
	}
	s := &source{lines: lines}
	for i, line := range lines {
		var err error
		if strings.HasPrefix(line, seal.RecoveryKeyPrefix) {
			var kek seal.KEK
			kek, err = seal.ParseRecoveryKey(line)
			s.recovery = append(s.recovery, kek)
		} else if at, atErr := locate(k.dir, k.env, line, true); atErr == nil {
			s.entries = append(s.entries, at.entry(false, last))
		} else {
			err = atErr
		}
		if err != nil {
			return nil, fmt.Errorf("entry %d of the list of KEK locations: %w", i+1, err)
		}
	}
	if len(s.entries) == 0 {
		return nil, errors.New("the list contains no KEK location")
	}
	return s, nil
}

// entry reads a location that must yield a single KEK.
func (k Key) entry(create bool, last *source) entry {
	e, before := entry{at: k}, last.find(k)
	switch {
	case keyprovider.Is(k.provider) && before != nil:
		return *before // it keeps the schedule on which its token is renewed
	case keyprovider.Is(k.provider):
		if p, err := keyprovider.Open(k.provider, k.at); err != nil {
			e.err = err
		} else {
			e.kek = trackedProvider{p, k.env.calls}
		}
		return e
	case k.holdsText():
		text, err := k.readText(create)
		if err == nil && IsList(text.Lines()) {
			err = fmt.Errorf("%s holds a list of locations, but a key is required here", k)
		}
		if e.err = err; err != nil {
			return e
		}
		return k.parse(text)
	}
	if last != nil && last.stale {
		if before, e.err = nil, k.checkRereadable(); e.err != nil {
			return e
		}
	}
	// A passphrase or a code may come from a pipe, or from a medium that is removed after the start.
	if info, err := os.Stat(k.at); before != nil && (errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular()) {
		return *before
	}
	data, err := userfile.ReadFile(k.at, userfile.MaxConfig) // any file can serve as a passphrase
	e.secret = seal.NewSecret(data)
	switch {
	case err != nil:
		e.err = err
	case before != nil && bytes.Equal(before.secret.Reveal(), data):
		return *before
	case k.provider == "recovery-file":
		e.kek, e.err = seal.RecoveryKEK(e.secret)
	default:
		e.kek, e.err = seal.PassphraseKEK(e.secret)
	}
	return e
}

func (k Key) parse(text seal.KeyText) entry {
	kek, err := text.KEK()
	if err == nil && k.inside {
		kek = seal.KeepInside(kek)
	}
	return entry{at: k, kek: kek, err: err}
}

// find returns the readable entry for a location, or nil. The source may be nil.
func (s *source) find(at Key) *entry {
	if s == nil {
		return nil
	}
	for i, e := range s.entries {
		if e.at.String() == at.String() && e.err == nil {
			return &s.entries[i]
		}
	}
	return nil
}

// keks returns the KEKs that could be read, and the error of the first that could not.
func (s *source) keks() (keks []seal.KEK, err error) {
	for _, e := range s.entries {
		if e.err == nil {
			keks = append(keks, e.kek)
		}
		err = cmp.Or(err, e.err)
	}
	return keks, err
}

// providers returns the providers of the source.
func (s *source) providers() (providers []keyprovider.Provider) {
	for _, e := range s.entries {
		if p, ok := e.kek.(trackedProvider); ok {
			providers = append(providers, p.Provider)
		}
	}
	return providers
}

// has reports whether the source uses one of the given kinds of location.
func (s *source) has(providers ...string) bool {
	return slices.ContainsFunc(s.entries, func(e entry) bool { return slices.Contains(providers, e.at.provider) })
}

// external reports whether every KEK of the source stays in a provider.
func (s *source) external() bool {
	return !slices.ContainsFunc(s.entries, func(e entry) bool { return !keyprovider.Is(e.at.provider) })
}

// protects describes what encryption at rest protects with the weakest KEK of the source.
func (s *source) protects() string {
	weakest := s.entries[0].at
	for _, e := range s.entries {
		if e.at.inside || keyprovider.Is(weakest.provider) || e.at.provider == "file" && !weakest.inside {
			weakest = e.at
		}
	}
	return weakest.protects()
}

// locate parses a location in the syntax of --seal-kek. If absolute is true, a relative path is an
// error.
func locate(dir string, env Env, text string, absolute bool) (Key, error) {
	provider, at, err := config.Seal{KEK: text}.Source()
	if err != nil {
		return Key{}, err
	}
	k := Key{provider: provider, at: at, configured: true, dir: dir, env: env}
	if !strings.HasSuffix(provider, "file") {
		return k, nil
	}
	if absolute && !filepath.IsAbs(at) {
		return Key{}, fmt.Errorf("the path in %s must be absolute", k)
	}
	if k.at, err = filepath.Abs(at); err != nil {
		return Key{}, err
	}
	k.inside = Within(dir, k.at)
	return k, nil
}
