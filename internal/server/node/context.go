package node

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// contextDirs returns the directories that can hold the client contexts of the user who runs the
// member with the given data directory: the user's configuration directory and, for a service user
// without a home, a directory next to the data directory.
func contextDirs(env Env, data string) []string {
	user := env.UserConfigDir
	if datadir.Confined(env.FS) { // another user controls the directory next to the data
		return slices.DeleteFunc([]string{user}, func(dir string) bool { return dir == "" })
	}
	if user == "" || datadir.Within(data, user) { // the data directory must not contain plaintext files
		return []string{data + ".config"}
	}
	return []string{user, data + ".config"}
}

// contextDir returns the first of contextDirs that is writable. The check avoids issuing a
// certificate that cannot be saved.
func contextDir(env Env, data string) (string, error) {
	var tried []error
	for _, dir := range contextDirs(env, data) {
		err := contexts.Prepare(dir)
		if err == nil {
			return dir, nil
		}
		tried = append(tried, err)
	}
	return "", errors.Join(tried...)
}

// keepContext writes or renews the client context of the user who started the server. A repeated
// error is logged only once.
func (r *renewal) keepContext(ctx context.Context) {
	r.contextMu.Lock()
	defer r.contextMu.Unlock()
	log := r.env.Log
	dir, err := contextDir(r.env, r.data.Root())
	local := r.config.Auth.AdminKey == config.AdminKeyNone
	if err == nil {
		local, err = r.writeAnyContext(ctx, dir)
	}
	if local {
		if err := r.keepHostCredential(ctx); err != nil && r.life.ctx.Err() == nil {
			log.Warn("failed to renew this host's admin certificate; retrying in a minute", "error", err)
		}
	}
	if err == nil && r.left != 0 {
		err = contexts.Replace(dir, HexID(r.left), HexID(r.pki.cluster))
	}
	if err == nil || r.life.ctx.Err() != nil {
		return
	}
	hint := "set XDG_CONFIG_HOME to a directory that this user can write to (in a systemd unit: Environment=XDG_CONFIG_HOME=DIR) and restart; the member also retries every minute"
	if errors.Is(err, errNoAdminSocket) {
		hint = "restart the member with --admin-socket PATH, or with --admin-key file to write a key"
	}
	if text := err.Error(); text != r.noContext {
		r.noContext = text
		log.Warn("failed to write a client context, so the cluster cannot be administered from this host", "error", err, "hint", hint)
	}
}

// writeAnyContext writes a context with a key or for the admin socket. local is true in the second
// case.
func (r *renewal) writeAnyContext(ctx context.Context, dir string) (local bool, err error) {
	file, err := contexts.Load(dir)
	if err != nil {
		return r.withoutKey(dir), err
	}
	have, _ := file.Get(HexID(r.pki.cluster)) //nolint:errcheck // the context may not exist yet
	existing := readChain(have.CertFile)
	if r.usesSocket(dir, have, existing) {
		return true, r.writeLocalContext(ctx, dir, have)
	}
	if err := r.writeContext(ctx, dir, have, existing); err != nil {
		return false, err
	}
	return false, r.writeOrigin(ctx, dir)
}

// writeContext renews the context have, whose certificate chain is existing, or writes a new one.
func (r *renewal) writeContext(ctx context.Context, dir string, have contexts.Context, existing []*x509.Certificate) error {
	name := fmt.Sprintf("%016x", r.pki.cluster)
	endpoints, err := clientEndpoints(ctx, r.core, r.config, r.member)
	if err != nil {
		return err
	}
	want := contexts.Context{Name: name, Endpoints: endpoints}
	if roots, err := readFile(have.CAFile); err == nil && r.adminValid(ctx, existing, roots) {
		for _, e := range have.Endpoints {
			if !slices.Contains(want.Endpoints, e) {
				want.Endpoints = append(want.Endpoints, e)
			}
		}
		have.Endpoints = want.Endpoints
		return contexts.Touch(dir, have)
	}
	if r.admin.Key == nil {
		if r.admin, err = r.issueAdmin(ctx, existing); err != nil {
			return err
		}
	}
	key, err := certs.EncodeKey(r.admin.Key)
	if err != nil {
		return err
	}
	err = contexts.Save(dir, want, contexts.Credentials{
		CA: r.roots(), Cert: certs.EncodeCertificates(r.admin.Chain...), Key: key,
	})
	if err != nil {
		return err // the next attempt uses the same certificate
	}
	until := r.admin.Chain[0].NotAfter
	r.admin = authn.Pair{}
	r.noContext = ""
	r.logContext(dir, name, "with an admin certificate", "until", until)
	return nil
}

// issueAdmin creates a key and an admin certificate to replace the given chain, which may be nil.
func (r *renewal) issueAdmin(ctx context.Context, chainToReplace []*x509.Certificate) (authn.Pair, error) {
	key, err := certs.GenerateKey(r.env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	var previous policy.Certificate
	if chainToReplace != nil {
		previous = certs.Name(chainToReplace[0], chainToReplace[1])
	}
	chain, err := r.authority.MemberCertificates.Reissue(ctx, previous, certs.Request{Profile: certs.AdminProfile, CommonName: "admin", Key: key.Public()})
	if err != nil {
		return authn.Pair{}, err
	}
	return authn.Pair{Chain: chain, Key: key}, nil
}

// writeOrigin records, next to the context's certificate, where that certificate can be renewed.
func (r *renewal) writeOrigin(ctx context.Context, dir string) error {
	admin, err := r.authority.Directory.Lookup(ctx, authority.Roles()[policy.RoleAdmin])
	if err != nil {
		return err
	}
	origin := r.authority.Describer.Origin(admin)
	if origin == nil { // there is no public port
		return nil
	}
	text, err := origin.Text()
	if err != nil {
		return err
	}
	return contexts.SaveOrigin(dir, HexID(r.pki.cluster), text)
}

// logContext logs where the context is and how to use it in a shell.
func (r *renewal) logContext(dir, name, kind string, more ...any) {
	attrs := append([]any{"context", name, "file", filepath.Join(dir, "holdfast", "client.yaml")}, more...)
	command := "holdfast ctl"
	if dir != contexts.ServiceDir && (dir != r.env.UserConfigDir || os.Getuid() != 0) { // root may administer a server that runs as another user
		command = "XDG_CONFIG_HOME=" + dir + " " + command
	}
	if file, err := contexts.Load(dir); err == nil && file.Current != name {
		r.env.Log.Info("wrote a client context "+kind+"; the current context still points to another cluster", append(attrs, "hint", "holdfast context use "+name)...)
		return
	}
	r.env.Log.Info("wrote a client context "+kind+": `holdfast ctl` and `holdfast status` are ready to use", append(attrs, "use", command)...)
}

// readChain returns the certificate in file and its issuer, or nil unless the file contains both.
func readChain(file string) []*x509.Certificate {
	data, err := readFile(file)
	if err != nil {
		return nil
	}
	return parseChain(data)
}

// parseChain is like readChain for PEM data.
func parseChain(data []byte) []*x509.Certificate {
	certificates, err := certs.ParseCertificates(data)
	if err != nil || len(certificates) < 2 {
		return nil
	}
	return certificates
}

// adminValid reports whether the host's admin certificate and the roots that are stored with it are
// still valid and not yet due for renewal.
func (r *renewal) adminValid(ctx context.Context, certificates []*x509.Certificate, roots []byte) bool {
	if certificates == nil || r.authority.Removals.OfRemovedHost(ctx, certs.Name(certificates[0], certificates[1])) { // a removed member shared this host
		return false
	}
	admin := r.authority.ClusterIssuers.Issuers()[policy.RoleAdmin]
	if admin == nil || !admin.Equal(certificates[1]) || !r.env.Now().Before(renewAt(certificates[0])) {
		return false
	}
	if !bytes.Equal(roots, r.roots()) {
		return false
	}
	revoked, err := r.core.Revoked(certs.Name(certificates[0], admin))
	return err == nil && !revoked
}
