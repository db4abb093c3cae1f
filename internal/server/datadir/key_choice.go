package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/shell"
)

// ErrKeyChoice means that the default key would be apart from a volume that used to be complete by
// itself. No default is right: a key outside the volume is lost with the host, and a key inside the
// volume protects nothing.
var ErrKeyChoice = fault.New(fault.Conflict, "the data directory is on a volume, which the default key encryption key (KEK) would not move with")

// replacesPlainMember reports whether the directory is for a member of etcd or a Consul server.
// Their admins expect that a volume opens on any host. A client agent has no data that is worth
// moving.
func replacesPlainMember(c *config.Config) bool {
	if c.Consul != nil {
		return c.Consul.Server || c.Bootstrap.Restore
	}
	return c.Mode == config.ModeEtcd
}

// requireKeyChoice returns ErrKeyChoice if a first start would create its default key outside the
// data's volume. It changes nothing.
func (d *Dir) requireKeyChoice(c *config.Config) error {
	if !d.dropIn || c.Seal.KEK != "" {
		return nil
	}
	if exists, err := d.exists(layout.Keyring); err != nil || exists {
		return err
	}
	places, err := d.kekLocations(c)
	if err != nil || slices.ContainsFunc(places, Key.exists) {
		return err
	}

	for _, k := range places {
		switch p := d.knownPlacement(k); {
		case p.Detached:
			return d.keyChoiceError(places)
		case !p.Denied:
			return nil // The key will be created here.
		}
	}
	return nil
}

func (d *Dir) keyChoiceError(places []Key) error {
	return ErrKeyChoice.WithHint("nothing was changed. Repeat the command with one of these flags (docs/security/encryption-at-rest.md#data-on-a-volume):"+
		"\n  - %s; copy that file elsewhere, because another host needs it to open the volume"+
		"\n  - --seal-kek %s keeps the key in the volume, which then opens anywhere, also for a thief"+
		"\n  - --seal-kek kms:SOCKET or transit:URL keeps the key in a provider that a new host can reach too",
		d.hostChoice(places), shell.Quote("file:"+filepath.Join(d.dir, insideName)))
}

// hostChoice describes the choice of a key file outside the volume. A service's user often cannot
// write beside its data directory, so the choice names the first of places that this user can create.
func (d *Dir) hostChoice(places []Key) string {
	for _, k := range places {
		if !d.knownPlacement(k).Denied {
			return fmt.Sprintf("--seal-kek %s keeps the key on this host", shell.Quote(k.String()))
		}
	}

	keys := d.dir + ".keys"
	return fmt.Sprintf("--seal-kek %s keeps the key on this host, after root has run `install -d -m 700 -o %d %s`",
		shell.Quote("file:"+filepath.Join(keys, "kek")), os.Getuid(), shell.Quote(keys))
}

// openIgnoringKey opens the keyring of a member that was created while its configured key was
// ignored; see Env.FormerKEK. It reports whether the former key has opened the keyring.
func (d *Dir) openIgnoringKey(c *config.Config) bool {
	if d.env.FormerKEK == nil {
		return false
	}
	former, err := d.kekLocations(&config.Config{Mode: c.Mode, Seal: config.Seal{KEK: *d.env.FormerKEK}})
	if err != nil {
		return false
	}
	configured := d.key
	if d.openRing(former) != nil {
		d.key = configured // The caller explains why this key has failed.
		return false
	}

	d.places = former
	d.ignored = &ignoredKey{adminSocket: c.Listen.AdminSocket}
	if wanted, err := locate(d.dir, d.env, c.Seal.KEK, false); err == nil {
		d.ignored.wanted = wanted.firstListed()
	}
	advice := d.ignoredKeyAdvice()
	d.env.Log.Warn(advice.Text, "hint", advice.Hint)
	return true
}

// firstListed returns the first location that k lists, or k itself if it holds no list. A rotation
// needs the location of a single key.
func (k Key) firstListed() Key {
	if !k.holdsText() {
		return k
	}
	if s, err := k.load(false, nil); err == nil {
		return s.entries[0].at
	}
	return k
}

// ignoredKey describes a configured key that did not open the keyring at the start.
type ignoredKey struct {
	wanted      Key // zero if the configured location is invalid
	adminSocket string
}

// choiceAdvice returns recommendations about a key that is not where an admin has chosen or expects
// it to be. s is the current source.
func (d *Dir) choiceAdvice(s *source) []admintypes.SealProblem {
	if d.ignored != nil {
		if s.find(d.ignored.wanted) != nil {
			return nil // The key has been moved since the start.
		}
		return []admintypes.SealProblem{d.ignoredKeyAdvice()}
	}
	if !d.dropIn || d.key.configured || !s.has("file") || !d.knownPlacement(d.key).Detached {
		return nil
	}
	return []admintypes.SealProblem{{
		Reason: problem.KEKOutsideVolume.Reason,
		Text:   fmt.Sprintf("the volume of %s alone is unreadable, because its key encryption key (KEK) is in %s", d.dir, d.key.at),
		Hint:   fmt.Sprintf("copy that file to a safe place outside this host, and then confirm the location by adding --seal-kek %s to the member's flags", shell.Quote(d.key.String())),
	}}
}

func (d *Dir) ignoredKeyAdvice() admintypes.SealProblem {
	advice := admintypes.SealProblem{
		Reason: problem.KEKIgnored.Reason,
		Text:   fmt.Sprintf("--seal-kek does not open the data directory, so the member still uses the key encryption key (KEK) in %s", d.key),
	}
	wanted, socket := d.ignored.wanted, d.ignored.adminSocket
	if wanted.provider == "" {
		advice.Hint = "correct --seal-kek, which needs a location such as file:PATH, and restart the member"
		return advice
	}

	to := "--to " + shell.Quote(wanted.String())
	if wanted.provider == "tpm" {
		to += " --recovery-file CODE"
	}
	if socket != "" && socket != config.NoAdminSocket {
		if abs, err := filepath.Abs(socket); err == nil {
			socket = abs
		}
		advice.Hint = fmt.Sprintf("run `holdfast rotate kek --endpoints %s %s`, and restart the member", shell.Quote("unix://"+socket), to)
		return advice
	}
	if wanted.provider == "credential" || d.key.provider == "credential" {
		advice.Hint = "restart the member with --admin-socket PATH, because only the member can read its credentials, and then follow this advice again"
		return advice
	}
	advice.Hint = fmt.Sprintf("stop the member, run `holdfast rotate kek --data-dir %s --seal-kek %s %s` with its user and variables, and start it again",
		shell.Quote(d.dir), shell.Quote(d.key.String()), to)
	return advice
}
