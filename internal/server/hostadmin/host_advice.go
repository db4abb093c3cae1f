package hostadmin

import (
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/member"
)

// CopyAdministers ends the description of an unencrypted admin key.
const CopyAdministers = ", so a copy of this disk can administer the cluster"

// Advice returns recommendations about the unencrypted credentials on this member's host.
func (h *Host) Advice() []admintypes.StatusNeed {
	advice := h.KeyAdvice()
	if secrets := secretFiles(h.Config); len(secrets) > 0 && h.kekIsRemote() {
		advice = append(advice, admintypes.Need(problem.CredentialsUnencrypted,
			"the key provider does not protect these credentials, which a copy of this disk may contain: "+strings.Join(secrets, ", "),
			"keep these files in memory or in encrypted systemd credentials, or replace them when a disk is lost (see docs/security/local-administration.md)"))
	}
	return advice
}

// KeyAdvice returns recommendations about the unencrypted admin keys on this member's host.
func (h *Host) KeyAdvice() (advice []admintypes.StatusNeed) {
	var files []string
	for _, k := range h.hostKeys() {
		if k.Context == admintypes.HexID(h.ClusterID()) && !h.isRevoked(ReadChain(k.CertFile)) || h.accepts(k.CertFile) {
			files = append(files, k.KeyFile)
		}
	}
	if len(files) > 0 {
		advice = append(advice, admintypes.Need(problem.AdminKeyUnencrypted,
			"an admin key is stored unencrypted in "+commonDir(files)+CopyAdministers,
			h.keyRemedy()))
	}
	// Earlier releases left the key of a packaged standby next to the data directory.
	parent := filepath.Dir(h.Data.Root())
	left, _ := fs.Glob(os.DirFS(parent), "standby-2*Z*/key.pem") // the pattern is valid
	for _, name := range left {
		if dir := filepath.Join(parent, filepath.Dir(name)); h.accepts(filepath.Join(dir, "cert.pem")) {
			advice = append(advice, admintypes.Need(problem.AdminKeyUnencrypted,
				"the admin key of a former standby is stored unencrypted in "+dir+CopyAdministers,
				"delete that directory. Unless another standby uses the same certificate, first revoke it with `holdfast cert revoke admin --cert FILE`"))
		}
	}
	var l member.Lineage
	_, err := h.Data.LoadJSON(layout.Lineage, &l)
	reported := slices.Contains(files, l.KeyFile) || strings.HasPrefix(l.KeyFile, filepath.Join(parent, "standby-2"))
	if err == nil && !reported && FileExists(l.KeyFile) && h.accepts(l.CertFile) {
		advice = append(advice, admintypes.Need(problem.AdminKeyUnencrypted,
			"the admin key of this host's former standby is stored unencrypted in "+l.KeyFile+CopyAdministers,
			"run `rm "+shell.Quote(l.KeyFile)+"`. Unless this host will be a standby again or another host uses the same certificate, also run "+
				"`holdfast cert revoke admin --cert "+shell.Quote(l.CertFile)+"`"))
	}
	return advice
}

// keyRemedy returns the instructions for removing the admin key.
func (h *Host) keyRemedy() string {
	const consequence = "; local commands then use the admin socket, and programs that use the key's files stop working"
	switch {
	case h.Config.Auth.AdminKey == config.AdminKeyFile:
		return "remove the setting auth.admin-key, restart the member, and run `holdfast context remove-key`" + consequence
	case h.Socket == "":
		return "restart the member with --admin-socket PATH, and run `holdfast context remove-key`" + consequence
	}
	return "run `holdfast context remove-key --endpoints " + shell.Quote(contexts.SocketScheme+h.Socket) + "`" + consequence
}

// FileExists reports whether the named file is known to exist.
func FileExists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// commonDir returns the only element of files, or the innermost directory that contains all files.
func commonDir(files []string) string {
	dir := files[0]
	for dir != filepath.Dir(dir) && slices.ContainsFunc(files, func(f string) bool { return !strings.HasPrefix(f+"/", dir+"/") }) {
		dir = filepath.Dir(dir)
	}
	return dir
}

// accepts reports whether the certificate in file is a valid admin certificate of this cluster.
func (h *Host) accepts(file string) bool {
	chain := ReadChain(file)
	if chain == nil || h.Env.Now().After(chain[0].NotAfter) {
		return false
	}
	if admin := h.Authority.ClusterIssuers.Issuers()[policy.RoleAdmin]; admin == nil || !admin.Equal(chain[1]) {
		return false
	}
	return !h.isRevoked(chain)
}

// isRevoked reports whether chain, which may be nil, is known to be revoked.
func (h *Host) isRevoked(chain []*x509.Certificate) bool {
	if chain == nil {
		return false
	}
	revoked, err := h.refused(chain)
	return err == nil && revoked
}

// kekIsRemote reports whether a key slot belongs to a key provider.
func (h *Host) kekIsRemote() bool {
	return slices.ContainsFunc(h.Data.Ring().Slots(), func(s seal.Slot) bool {
		kind, _, _ := strings.Cut(s.KEKID, ":")
		return kind == "kms" || kind == "transit" || kind == "tpm"
	})
}

// secretFiles returns the files with credentials that c refers to. It omits the files below /run,
// which is not on a disk.
func secretFiles(c *config.Config) []string {
	files := []string{c.Seal.EncryptionConfig}
	if targets, err := c.Audit.Targets(); err == nil {
		for _, t := range targets {
			files = append(files, t.KeyFile, t.TokenFile)
		}
	}
	for option := range strings.SplitSeq(c.Auth.Token, ",") {
		if file, ok := strings.CutPrefix(option, "priv-key="); ok {
			files = append(files, file)
		}
	}
	return slices.DeleteFunc(files, func(f string) bool { return f == "" || strings.HasPrefix(f, "/run/") })
}
