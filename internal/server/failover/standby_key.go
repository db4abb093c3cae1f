package failover

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
)

// A standby keeps a copy of its certificate's key in its encrypted data directory, so that an admin
// can delete the unencrypted file. The file takes precedence while it exists.

// withKey returns the followed cluster, with the stored key if there is no key file.
func (n standbyNotes) withKey() RemoteCluster {
	from := n.From
	from.Key = ""
	if _, err := os.Stat(from.KeyFile); n.Key != "" && errors.Is(err, fs.ErrNotExist) {
		from.KeyFile, from.Key = "", n.Key
	}
	return from
}

// withUsableFiles returns given, but with the standby's previous certificate if the key file of given
// is missing and only that certificate matches the stored key. This happens when a standby has
// inherited the certificate of a member, and is restarted with its original command line.
func (s *Standby) withUsableFiles(given RemoteCluster) RemoteCluster {
	usable := func(f RemoteCluster) bool {
		f = standbyNotes{From: f, Key: s.notes.Key}.withKey()
		return f.CertFile != "" && f.checkFiles(s.Env) == nil
	}
	if last := s.following.From; given.Key == "" && !hostadmin.FileExists(given.KeyFile) && !usable(given) && (given.CertFile == "" || usable(last)) {
		given.CAFile, given.CertFile, given.KeyFile = last.CAFile, last.CertFile, last.KeyFile
	}
	return given
}

// KeepKey stores the content of the key file, if the file exists and matches the certificate.
func (s *Standby) KeepKey() error {
	if datadir.Confined(s.Env.FS) {
		return nil
	}
	n := s.noted()
	key, err := member.ReadFile(n.From.KeyFile)
	from := n.From
	from.Key = string(key)
	if err != nil || from.Key == n.Key || from.checkFiles(s.Env) != nil {
		return nil // the next connection reports a file that cannot be used
	}
	if err := s.note(func(n *standbyNotes) { n.Key = from.Key }); err != nil {
		return err
	}
	s.Env.Log.Info("stored the standby's key in the encrypted data directory", "file", from.KeyFile,
		"hint", "delete the file unless other programs use it, because a copy of this disk can administer the cluster while the file exists")
	return nil
}

// AdminKeys describes the unencrypted keys on the standby's host that the followed cluster accepts
// from an admin: the standby's own key file, and the keys that previous members on this host wrote.
// AdminKeys may be called from any goroutine.
func (s *Standby) AdminKeys() (advice []admintypes.StatusNeed) {
	n := s.noted()
	add := func(file, remedy string) {
		advice = append(advice, admintypes.Need(problem.AdminKeyUnencrypted, "an admin key is stored unencrypted in "+file+hostadmin.CopyAdministers, remedy))
	}
	if own := n.From.KeyFile; n.Key != "" && hostadmin.FileExists(own) && s.accepts(n.From.CertFile) {
		add(own, "unless other programs use the file, run `rm "+shell.Quote(own)+"`; the standby keeps an encrypted copy")
	}
	for _, dir := range hostadmin.ContextDirs(s.Env, s.Data.Root()) {
		for _, k := range contexts.Keys(dir) {
			if k.KeyFile == n.From.KeyFile || !s.accepts(k.CertFile) {
				continue
			}
			remedy := "run `rm " + shell.Quote(k.KeyFile) + "`"
			// A revocation includes renewals, so it would lock out a standby that uses this context.
			key, _ := member.ReadFile(k.KeyFile) // an unreadable key is not the stored key
			if string(key) != n.Key && !datadir.Within(filepath.Dir(filepath.Dir(k.KeyFile)), n.From.CertFile) {
				remedy = "as an admin of the followed cluster, run `holdfast cert revoke admin --cert " + shell.Quote(k.CertFile) + "`, and then " + remedy
			}
			add(k.KeyFile, remedy)
		}
	}
	return advice
}

// accepts reports whether the certificate in file is a valid admin certificate according to the
// standby's copy.
func (s *Standby) accepts(file string) bool {
	chain := hostadmin.ReadChain(file)
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if chain == nil || s.machine == nil || s.Env.Now().After(chain[0].NotAfter) {
		return false
	}
	issuers, err := authority.AcceptedIssuers(caspace.ValuesOf(s.machine), policy.RoleAdmin)
	if err != nil || !slices.ContainsFunc(issuers, chain[1].Equal) {
		return false
	}
	revoked, err := s.machine.Revoked(certs.Name(chain[0], chain[1]))
	return err != nil || !revoked
}

// ServeSeal attaches the standby to its keys and opens its admin socket. Close closes the socket, so
// that the member can open the same socket after a failover.
func (s *Standby) ServeSeal(ctx context.Context) (err error) {
	s.Data.Keys().Attach(datadir.Host{FeatureLevel: s.featureLevel, MissingFiles: s.missingFiles})
	b := listeners.Binder{Registry: authn.NewRegistry(), Log: s.Env.Log, Now: s.Env.Now}
	s.sealSocket, err = hostadmin.ServeSeal(ctx, s.Config, s.Env, s.Data, b, func() (*core.Core, uint64) { return nil, 0 })
	return err
}

var errNoCopyYet = fault.New(fault.Conflict, "the standby does not know the cluster's feature level yet").
	WithHint("try again when `holdfast standby status` shows that the standby is following")

// featureLevel returns the feature level of the followed cluster, according to the copy.
func (s *Standby) featureLevel(context.Context) (uint32, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return 0, errNoCopyYet
	}
	return s.machine.FeatureLevel(), nil
}

// missingFiles returns the missing files of the copy.
func (s *Standby) missingFiles() ([]string, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return nil, nil
	}
	paths, err := s.machine.Engine().MissingFiles()
	return append(paths, s.Store.MissingFiles()...), err
}
