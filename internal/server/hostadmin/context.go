package hostadmin

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

// ContextDirs returns the directories that can hold the client contexts of the user who runs the
// member with the given data directory: the user's configuration directory and, for a service user
// without a home, a directory next to the data directory.
func ContextDirs(env member.Env, data string) []string {
	user := env.UserConfigDir
	if datadir.Confined(env.FS) { // another user controls the directory next to the data
		return slices.DeleteFunc([]string{user}, func(dir string) bool { return dir == "" })
	}
	if user == "" || datadir.Within(data, user) { // the data directory must not contain plaintext files
		return []string{data + ".config"}
	}
	return []string{user, data + ".config"}
}

// ContextDir returns the first of ContextDirs that is writable. The check avoids issuing a
// certificate that cannot be saved.
func ContextDir(env member.Env, data string) (string, error) {
	var tried []error
	for _, dir := range ContextDirs(env, data) {
		err := contexts.Prepare(dir)
		if err == nil {
			return dir, nil
		}
		tried = append(tried, err)
	}
	return "", errors.Join(tried...)
}

// KeepContext writes or renews the client context of the user who started the server. A repeated
// error is logged only once.
func (h *Host) KeepContext(ctx context.Context) {
	h.contextMu.Lock()
	defer h.contextMu.Unlock()
	h.endpoints, _ = h.ClientEndpoints(ctx) // after an error, FollowMembers tries again
	log := h.Env.Log
	dir, err := ContextDir(h.Env, h.Data.Root())
	local := h.Config.Auth.AdminKey == config.AdminKeyNone
	if err == nil {
		local, err = h.writeAnyContext(ctx, dir)
	}
	if local {
		if err := h.keepHostCredential(ctx); err != nil && h.Life.Ctx.Err() == nil {
			log.Warn("failed to renew this host's admin certificate; retrying in a minute", "error", err)
		}
	}
	if left := h.Left(); err == nil && left != 0 {
		err = contexts.Replace(dir, admintypes.HexID(left), admintypes.HexID(h.ClusterID()))
	}
	if err == nil || h.Life.Ctx.Err() != nil {
		return
	}
	hint := "set XDG_CONFIG_HOME to a directory that this user can write to (in a systemd unit: Environment=XDG_CONFIG_HOME=DIR) and restart; the member also retries every minute"
	if errors.Is(err, errNoAdminSocket) {
		hint = "restart the member with --admin-socket PATH, or with --admin-key file to write a key"
	}
	if text := err.Error(); text != h.noContext {
		h.noContext = text
		log.Warn("failed to write a client context, so the cluster cannot be administered from this host", "error", err, "hint", hint)
	}
}

// FollowMembers updates the client context if the members' client URLs have changed. Commands on
// this host need the other members as soon as this member fails.
func (h *Host) FollowMembers(ctx context.Context) {
	if !wait.Closed(h.Life.Ready) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	endpoints, err := h.ClientEndpoints(ctx)
	h.contextMu.Lock()
	changed := err == nil && !slices.Equal(endpoints, h.endpoints)
	h.contextMu.Unlock()
	if changed {
		h.KeepContext(ctx)
	}
}

// writeAnyContext writes a context with a key or for the admin socket. local is true in the second
// case.
func (h *Host) writeAnyContext(ctx context.Context, dir string) (local bool, err error) {
	file, err := contexts.Load(dir)
	if err != nil {
		return h.withoutKey(dir), err
	}
	have, _ := file.Get(admintypes.HexID(h.ClusterID())) // the context may not exist yet
	existing := ReadChain(have.CertFile)
	if h.usesSocket(dir, have, existing) {
		return true, h.writeLocalContext(ctx, dir, have)
	}
	if err := h.writeContext(ctx, dir, have, existing); err != nil {
		return false, err
	}
	return false, h.writeOrigin(ctx, dir)
}

// writeContext renews the context have, whose certificate chain is existing, or writes a new one.
func (h *Host) writeContext(ctx context.Context, dir string, have contexts.Context, existing []*x509.Certificate) error {
	name := fmt.Sprintf("%016x", h.ClusterID())
	endpoints, err := h.ClientEndpoints(ctx)
	if err != nil {
		return err
	}
	want := contexts.Context{Name: name, Endpoints: endpoints}
	if err := h.claimDir(dir); err != nil {
		return err
	}
	if roots, err := member.ReadFile(have.CAFile); err == nil && h.adminValid(ctx, existing, roots) && !h.copied(ctx, dir, existing) {
		for _, e := range have.Endpoints {
			if !slices.Contains(want.Endpoints, e) {
				want.Endpoints = append(want.Endpoints, e)
			}
		}
		have.Endpoints = want.Endpoints
		return contexts.Touch(dir, have)
	}
	if h.admin.Key == nil {
		if h.admin, err = h.issueAdmin(ctx, existing); err != nil {
			return err
		}
	}
	key, err := certs.EncodeKey(h.admin.Key)
	if err != nil {
		return err
	}
	err = contexts.Save(dir, want, contexts.Credentials{
		CA: h.roots(), Cert: certs.EncodeCertificates(h.admin.Chain...), Key: key,
	})
	if err != nil {
		return err // the next attempt uses the same certificate
	}
	until := h.admin.Chain[0].NotAfter
	h.admin = authn.Pair{}
	h.noContext = ""
	h.logContext(dir, name, "with an admin certificate", "until", until)
	return nil
}

// claimDir tells the other members on this host that this member shares dir, until the member stops.
func (h *Host) claimDir(dir string) error {
	if h.claim == nil {
		h.claim = new(contexts.Claim)
		context.AfterFunc(h.Life.Ctx, func() {
			h.contextMu.Lock()
			defer h.contextMu.Unlock()
			h.claim.Release()
		})
	}
	if err := h.Life.Ctx.Err(); err != nil {
		return err
	}
	return h.claim.Hold(dir, admintypes.HexID(h.MemberID()))
}

// copied reports whether another member wrote chain and does not share dir, as after the copy of an
// image. A member on this host that has stopped counts too, which costs only a certificate.
func (h *Host) copied(ctx context.Context, dir string, chain []*x509.Certificate) bool {
	writer := h.Authority.Removals.HostOf(ctx, certs.Name(chain[0], chain[1]))
	return writer != "" && writer != admintypes.HexID(h.MemberID()) && !contexts.Claimed(dir, writer)
}

// issueAdmin creates a key and an admin certificate to replace the given chain, which may be nil.
func (h *Host) issueAdmin(ctx context.Context, chainToReplace []*x509.Certificate) (authn.Pair, error) {
	key, err := certs.GenerateKey(h.Env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	var previous policy.Certificate
	if chainToReplace != nil {
		previous = certs.Name(chainToReplace[0], chainToReplace[1])
	}
	chain, err := h.Authority.MemberCertificates.IssueHostAdmin(ctx, previous, key.Public())
	if err != nil {
		return authn.Pair{}, err
	}
	return authn.Pair{Chain: chain, Key: key}, nil
}

// writeOrigin records, next to the context's certificate, where that certificate can be renewed.
func (h *Host) writeOrigin(ctx context.Context, dir string) error {
	admin, err := h.Authority.Directory.Lookup(ctx, authority.Roles()[policy.RoleAdmin])
	if err != nil {
		return err
	}
	origin := h.Authority.Describer.Origin(admin)
	if origin == nil { // there is no public port
		return nil
	}
	text, err := origin.Text()
	if err != nil {
		return err
	}
	return contexts.SaveOrigin(dir, admintypes.HexID(h.ClusterID()), text)
}

// logContext logs where the context is and how to use it in a shell.
func (h *Host) logContext(dir, name, kind string, more ...any) {
	attrs := append([]any{"context", name, "file", filepath.Join(dir, "holdfast", "client.yaml")}, more...)
	command := "holdfast ctl"
	if dir != contexts.ServiceDir && (dir != h.Env.UserConfigDir || os.Getuid() != 0) { // root may administer a server that runs as another user
		command = "XDG_CONFIG_HOME=" + dir + " " + command
	}
	if file, err := contexts.Load(dir); err == nil && file.Current != name {
		h.Env.Log.Info("wrote a client context "+kind+"; the current context still points to another cluster", append(attrs, "hint", "holdfast context use "+name)...)
		return
	}
	h.Env.Log.Info("wrote a client context "+kind+": `holdfast ctl` and `holdfast status` are ready to use", append(attrs, "use", command)...)
}

// ReadChain returns the certificate in file and its issuer, or nil unless the file contains both.
func ReadChain(file string) []*x509.Certificate {
	data, err := member.ReadFile(file)
	if err != nil {
		return nil
	}
	return parseChain(data)
}

// parseChain is like ReadChain for PEM data.
func parseChain(data []byte) []*x509.Certificate {
	certificates, err := certs.ParseCertificates(data)
	if err != nil || len(certificates) < 2 {
		return nil
	}
	return certificates
}

// adminValid reports whether the host's admin certificate and the roots that are stored with it are
// still valid and not yet due for renewal.
func (h *Host) adminValid(ctx context.Context, certificates []*x509.Certificate, roots []byte) bool {
	if certificates == nil || h.Authority.Removals.OfRemovedHost(ctx, certs.Name(certificates[0], certificates[1])) { // a removed member's host had the key too
		return false
	}
	if authority.LacksHost(certificates[0]) && h.Fencing(ctx) {
		return false
	}
	admin := h.Authority.ClusterIssuers.Issuers()[policy.RoleAdmin]
	if admin == nil || !admin.Equal(certificates[1]) || !h.Env.Now().Before(authn.RenewAt(certificates[0])) || h.Premature(certificates[0]) {
		return false
	}
	if !bytes.Equal(roots, h.roots()) {
		return false
	}
	refused, err := h.refused(certificates)
	return err == nil && !refused
}

// refused reports whether members refuse the admin certificate in chain because of a revocation.
func (h *Host) refused(chain []*x509.Certificate) (bool, error) {
	name := certs.Name(chain[0], chain[1])
	if revoked, err := h.Core.Revoked(name); err != nil || revoked {
		return revoked, err
	}
	return authority.CutOff(h.Core.AuthorityRow, policy.RoleAdmin, name, chain[0])
}
