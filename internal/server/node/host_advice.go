package node

import (
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
)

const copyAdministers = ", so a copy of this disk can administer the cluster"

// advice returns recommendations about the unencrypted credentials on this member's host. The
// receiver is nil unless the member runs `holdfast server`.
func (r *renewal) advice() []StatusNeed {
	if r == nil {
		return nil
	}
	advice := r.keyAdvice()
	if secrets := secretFiles(r.config); len(secrets) > 0 && r.kekIsRemote() {
		advice = append(advice, StatusNeed{
			What:   "the key provider does not protect these credentials, which a copy of this disk may contain: " + strings.Join(secrets, ", "),
			Remedy: "keep these files in memory or in encrypted systemd credentials, or replace them when a disk is lost (see docs/security/local-administration.md)",
		})
	}
	return advice
}

// AdminKeys describes the unencrypted admin keys on the host of a member of `holdfast server`.
func (n *Node) AdminKeys() []StatusNeed { return n.renewal.keyAdvice() }

// Sealing describes the member's keyring.
func (n *Node) Sealing() admintypes.Sealing { return n.data.Sealing() }

// keyAdvice returns recommendations about the unencrypted admin keys on this member's host.
func (r *renewal) keyAdvice() (advice []StatusNeed) {
	var files []string
	for _, k := range r.hostKeys() {
		if k.Context == HexID(r.pki.cluster) && !r.isRevoked(readChain(k.CertFile)) || r.accepts(k.CertFile) {
			files = append(files, k.KeyFile)
		}
	}
	if len(files) > 0 {
		advice = append(advice, StatusNeed{
			What:   "an admin key is stored unencrypted in " + commonDir(files) + copyAdministers,
			Remedy: r.keyRemedy(),
		})
	}
	// Earlier releases left the key of a packaged standby next to the data directory.
	parent := filepath.Dir(r.data.Root())
	left, _ := fs.Glob(os.DirFS(parent), "standby-2*Z*/key.pem") //nolint:errcheck // the pattern is valid
	for _, name := range left {
		if dir := filepath.Join(parent, filepath.Dir(name)); r.accepts(filepath.Join(dir, "cert.pem")) {
			advice = append(advice, StatusNeed{
				What:   "the admin key of a former standby is stored unencrypted in " + dir + copyAdministers,
				Remedy: "delete that directory. Unless another standby uses the same certificate, first revoke it with `holdfast ca revoke admin --cert FILE`",
			})
		}
	}
	var l lineage
	if _, err := r.data.LoadJSON(lineageName, &l); err == nil && fileExists(l.KeyFile) && !slices.Contains(files, l.KeyFile) && r.accepts(l.CertFile) &&
		!strings.HasPrefix(l.KeyFile, filepath.Join(parent, "standby-2")) { // reported above
		advice = append(advice, StatusNeed{
			What: "the admin key of this host's former standby is stored unencrypted in " + l.KeyFile + copyAdministers,
			Remedy: "run `rm " + shell.Quote(l.KeyFile) + "`. Unless this host will be a standby again or another host uses the same certificate, also run " +
				"`holdfast ca revoke admin --cert " + shell.Quote(l.CertFile) + "`",
		})
	}
	return advice
}

// keyRemedy returns the instructions for removing the admin key.
func (r *renewal) keyRemedy() string {
	const consequence = "; local commands then use the admin socket, and programs that use the key's files stop working"
	switch {
	case r.config.Auth.AdminKey == config.AdminKeyFile:
		return "remove the setting auth.admin-key, restart the member, and run `holdfast context remove-key`" + consequence
	case r.socket == "":
		return "restart the member with --admin-socket PATH, and run `holdfast context remove-key`" + consequence
	}
	return "run `holdfast context remove-key --endpoints " + shell.Quote(contexts.SocketScheme+r.socket) + "`" + consequence
}

func fileExists(name string) bool {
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
func (r *renewal) accepts(file string) bool {
	chain := readChain(file)
	if chain == nil || r.env.Now().After(chain[0].NotAfter) {
		return false
	}
	if admin := r.authority.ClusterIssuers.Issuers()[policy.RoleAdmin]; admin == nil || !admin.Equal(chain[1]) {
		return false
	}
	return !r.isRevoked(chain)
}

// isRevoked reports whether chain, which may be nil, is known to be revoked.
func (r *renewal) isRevoked(chain []*x509.Certificate) bool {
	if chain == nil {
		return false
	}
	revoked, err := r.core.Revoked(certs.Name(chain[0], chain[1]))
	return err == nil && revoked
}

// kekIsRemote reports whether a key slot belongs to a key provider.
func (r *renewal) kekIsRemote() bool {
	return slices.ContainsFunc(r.data.Ring().Slots(), func(s seal.Slot) bool {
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
