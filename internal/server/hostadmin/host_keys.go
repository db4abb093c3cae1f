package hostadmin

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// A member whose client context uses the admin socket keeps its host's admin certificate in the
// encrypted data directory. The member needs that certificate to reach the other cluster after a
// failover, and local admins borrow it to reach the other members. It also counts as an admin
// certificate wherever the CA protects the last one.

const (
	actionBorrow    = "host certificate use"
	actionRemoveKey = "admin key remove"
)

var (
	errNoHostCredential = fault.New(fault.Unavailable, "the member has no admin certificate for its host yet")
	errKeyRequired      = fault.New(fault.Conflict, "the member is configured to write an admin key")
	errNoAdminSocket    = errors.New("the member writes no admin key, and its admin socket is not open")
)

// withoutKey reports whether this member must not create an unencrypted admin key under dir.
func (h *Host) withoutKey(dir string) bool {
	if mode := h.Config.Auth.AdminKey; mode == config.AdminKeyFile || mode == config.AdminKeyNone {
		return mode == config.AdminKeyNone
	}
	_, encrypted, err := h.Data.Load(layout.HostAdmin)
	return encrypted || err != nil || contexts.KeysForbidden(dir) || h.leftWithoutKey(dir)
}

// leftWithoutKey reports whether the member that this member replaces on its host used the admin
// socket. That member's encrypted certificate was set aside with its data.
func (h *Host) leftWithoutKey(dir string) bool {
	if h.Left() == 0 {
		return false
	}
	file, err := contexts.Load(dir)
	if err != nil {
		return false
	}
	previous, err := file.Get(admintypes.HexID(h.Left()))
	return err == nil && previous.Local()
}

// usesSocket reports whether the context have must use the admin socket from now on. A key that
// still works is kept and renewed until an admin removes it, because programs may depend on it.
func (h *Host) usesSocket(dir string, have contexts.Context, chain []*x509.Certificate) bool {
	if have.Local() && h.Config.Auth.AdminKey != config.AdminKeyFile { // another member on this host may have written it
		return true
	}
	return h.withoutKey(dir) && (chain == nil || h.Env.Now().After(chain[0].NotAfter) || h.isRevoked(chain))
}

// writeLocalContext replaces the context have with a context that uses the admin socket.
func (h *Host) writeLocalContext(ctx context.Context, dir string, have contexts.Context) error {
	if h.Socket == "" {
		return errNoAdminSocket
	}
	endpoints, err := h.ClientEndpoints(ctx)
	if err != nil {
		return err
	}
	want := contexts.Context{Name: admintypes.HexID(h.ClusterID()), Endpoints: []string{contexts.SocketScheme + h.Socket}}
	for _, e := range have.Sockets() { // those of other members on this host
		if _, err := os.Lstat(strings.TrimPrefix(e, contexts.SocketScheme)); err == nil && !slices.Contains(want.Endpoints, e) {
			want.Endpoints = append(want.Endpoints, e)
		}
	}
	want.Endpoints = append(want.Endpoints, endpoints...)
	if err := contexts.SaveLocal(dir, want, h.roots()); err != nil || have.Local() {
		return err
	}
	h.noContext = ""
	h.logContext(dir, want.Name, "for the admin socket", "socket", h.Socket)
	return nil
}

// roots returns the cluster's root certificates as PEM.
func (h *Host) roots() []byte {
	return certs.EncodeCertificates(h.Authority.ClusterIssuers.Roots()...)
}

// keepHostCredential creates or renews the admin certificate in the encrypted data directory.
func (h *Host) keepHostCredential(ctx context.Context) error {
	var have admintypes.HostCredential
	if _, err := h.Data.LoadJSON(layout.HostAdmin, &have); err != nil {
		return err
	}
	chain := parseChain([]byte(have.Cert))
	if h.adminValid(ctx, chain, []byte(have.CA)) {
		return nil
	}
	pair, err := h.issueAdmin(ctx, chain)
	if err != nil {
		return err
	}
	key, err := certs.EncodeKey(pair.Key)
	if err != nil {
		return err
	}
	return h.Data.StoreJSON(layout.HostAdmin, admintypes.HostCredential{CA: string(h.roots()), Cert: string(certs.EncodeCertificates(pair.Chain...)), Key: string(key)})
}

// LoadCredential returns the admin certificate of this host: that of the client context if the
// context has a key, and otherwise the encrypted one.
func LoadCredential(env member.Env, data *datadir.Dir, cluster uint64) (*admintypes.HostCredential, error) {
	for _, dir := range ContextDirs(env, data.Root()) {
		file, err := contexts.Load(dir)
		if err != nil {
			continue
		}
		if c, err := file.Get(admintypes.HexID(cluster)); err == nil && c.KeyFile != "" {
			return ReadCredential(c.CAFile, c.CertFile, c.KeyFile, "")
		}
	}
	own := new(admintypes.HostCredential)
	ok, err := data.LoadJSON(layout.HostAdmin, own)
	if err == nil && !ok {
		err = errNoHostCredential.WithHint("the member issues that certificate when it is ready; run `holdfast status` for details")
	}
	return own, err
}

// Host maintains the client context and the admin certificate on the host of a member of
// `holdfast server`. It implements adminapi.Host.
type Host struct {
	member.Runtime
	Core            *core.Core
	Data            *datadir.Dir
	Authority       *authority.Authority
	Premature       func(*x509.Certificate) bool // see membercert.Renewal.Premature
	Fencing         func(context.Context) bool   // see failover.Succession.Fencing
	ClientEndpoints func(context.Context) ([]string, error)
	Left            func() uint64 // see member.Disk.Left
	Socket          string        // path of the admin socket, or "" if there is none; set before the member runs

	contextMu sync.Mutex      // held while the client context or the host's admin certificate changes
	admin     authn.Pair      // issued for a client context that could not be written yet
	claim     *contexts.Claim // nil until the member keeps a context with a key
	endpoints []string        // the members' client URLs at the last KeepContext
	noContext string          // the last logged reason why there is no client context

	mu       sync.Mutex
	lastLoan string // the user and certificate of the latest audit event for Credential
	lentAt   time.Time
}

// Credential lends the host's admin certificate to a local admin. It does not need a quorum.
func (h *Host) Credential(ctx context.Context, who policy.Principal) (*admintypes.HostCredential, error) {
	own, err := LoadCredential(h.Env, h.Data, h.ClusterID())
	if err != nil {
		return nil, err
	}
	chain := parseChain([]byte(own.Cert))
	if chain == nil {
		return nil, errNoHostCredential.WithHint("the certificate cannot be read; the member replaces it within a minute")
	}
	if own.Endpoints, err = h.ClientEndpoints(ctx); err != nil {
		return nil, err
	}
	return own, h.auditLoan(who, certs.Name(chain[0], chain[1]))
}

// auditLoan links a certificate to the local admin who uses it, because the audit logs of the other
// members show only the certificate. A command asks again for each request, so repetitions within a
// minute are not recorded.
func (h *Host) auditLoan(who policy.Principal, c policy.Certificate) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	subject, now := "admin certificate "+c.Issuer+"/"+c.Serial, h.Env.Now()
	if h.lastLoan == who.String()+subject && now.Sub(h.lentAt).Abs() < time.Minute {
		return nil
	}
	if err := h.Core.RecordControl(who, actionBorrow, subject); err != nil {
		return err
	}
	h.lastLoan, h.lentAt = who.String()+subject, now
	return nil
}

// RemoveKeys revokes and deletes the unencrypted admin keys of this member's user, and switches the
// client context to the admin socket. A key is deleted only after its revocation, so a request that
// fails can be repeated. The removal continues if the caller disconnects.
func (h *Host) RemoveKeys(_ context.Context, who policy.Principal) (*admintypes.KeyRemoval, error) {
	if h.Config.Auth.AdminKey == config.AdminKeyFile {
		return nil, errKeyRequired.WithHint("nothing was changed. Remove --admin-key or auth.admin-key from the member's configuration, restart the member, and repeat the command")
	}
	if !wait.Closed(h.Life.Ready) {
		return nil, fault.New(fault.Unavailable, "the member is not ready").WithHint("nothing was changed. A revocation requires a quorum; run `holdfast status` for details")
	}
	ctx, cancel := context.WithTimeout(h.Life.Ctx, 30*time.Second)
	defer cancel()
	h.contextMu.Lock()
	defer h.contextMu.Unlock()
	dir, err := ContextDir(h.Env, h.Data.Root())
	if err != nil {
		return nil, err
	}
	if err := h.Core.RecordControl(who, actionRemoveKey, dir); err != nil {
		return nil, err
	}
	if err := h.keepHostCredential(ctx); err != nil { // first, so that the cluster never lacks an admin certificate
		return nil, err
	}
	if err := contexts.ForbidKeys(dir); err != nil {
		return nil, err
	}
	result := &admintypes.KeyRemoval{Cluster: admintypes.HexID(h.ClusterID()), Socket: h.Socket, Revoked: []string{}, Deleted: []string{}}
	file, err := contexts.Load(dir)
	if err != nil {
		return nil, err
	}
	doomed, err := h.revokeKeys(ctx, who, h.hostKeys(), result)
	if err == nil {
		err = h.revokeReplaced(ctx, who, dir, result)
	}
	if err != nil {
		return nil, err
	}
	if len(result.Revoked) > 0 && h.Core.FailedOver() {
		result.Notes = append(result.Notes, "this cluster has failed over, and its successor still accepts these certificates; revoke them there with `holdfast cert revoke admin SERIAL`")
	}
	have, _ := file.Get(result.Cluster) // an admin may have removed the context
	if have.KeyFile != "" && !slices.ContainsFunc(doomed, func(k hostKey) bool { return k.KeyFile == have.KeyFile }) {
		result.Notes = append(result.Notes, "the context referred to "+have.KeyFile+", which the member did not write; that key was not changed")
	}
	if err := h.writeLocalContext(ctx, dir, have); err != nil {
		return nil, err
	}
	for _, k := range doomed {
		if err := k.Delete(); err != nil {
			return nil, err
		}
		result.Deleted = append(result.Deleted, k.KeyFile)
	}
	return result, nil
}

// revokeFile revokes the host's admin certificate in file, and its renewals.
func (h *Host) revokeFile(ctx context.Context, who policy.Principal, file string, result *admintypes.KeyRemoval) error {
	chain := ReadChain(file)
	if chain == nil {
		return pkitypes.ErrNoSuchCertificate
	}
	revoked, err := h.Authority.Revoker.Revoke(ctx, who, authority.RevokeRequest{
		Authority: authority.Roles()[policy.RoleAdmin], Certificate: chain[0], Reason: "cessationOfOperation",
		Host: cmp.Or(chain[0].Subject.SerialNumber, admintypes.HexID(h.MemberID())),
	})
	for _, r := range revoked {
		if !r.Already {
			result.Revoked = append(result.Revoked, r.Serial)
		}
	}
	return err
}

// revokeReplaced revokes the certificates that this host had in previous clusters. Their keys are no
// longer on the disk, but an earlier copy of the disk contains them.
func (h *Host) revokeReplaced(ctx context.Context, who policy.Principal, dir string, result *admintypes.KeyRemoval) error {
	for _, file := range contexts.ReplacedCertificates(dir) {
		if err := h.revokeFile(ctx, who, file, result); err != nil && !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return err
		}
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	return nil
}

// revokeKeys revokes the certificates of keys, including their renewals, and returns the keys that
// can be deleted. It keeps the key of another cluster's context, which that cluster may still need.
func (h *Host) revokeKeys(ctx context.Context, who policy.Principal, keys []hostKey, result *admintypes.KeyRemoval) (doomed []hostKey, err error) {
	for _, k := range keys {
		err := h.revokeFile(ctx, who, k.CertFile, result)
		foreign := errors.Is(err, pkitypes.ErrNoSuchCertificate)
		switch {
		case err != nil && !foreign:
			return nil, err
		case k.otherContext:
			if k.current {
				result.Notes = append(result.Notes, fmt.Sprintf("context %[1]s belongs to another cluster and still has its key; if that cluster is gone, run `holdfast context remove %[1]s` as the member's user", k.Context))
			}
			continue
		case foreign:
			result.Notes = append(result.Notes, k.KeyFile+" was deleted but not revoked, because its certificate is missing or is not from a current CA of this cluster")
		case k.Context != result.Cluster:
			result.Notes = append(result.Notes, fmt.Sprintf("%s was revoked only in this cluster; if cluster %s is still running, revoke the certificate there too", k.KeyFile, k.Context))
		}
		doomed = append(doomed, k)
	}
	return doomed, nil
}

// hostKey is an unencrypted key in a configuration directory of this member's user.
type hostKey struct {
	contexts.Key
	otherContext bool // it belongs to a listed context of another cluster
	current      bool // its context refers to it
}

// hostKeys returns the keys that members have written for this member's user.
func (h *Host) hostKeys() (keys []hostKey) {
	for _, dir := range ContextDirs(h.Env, h.Data.Root()) {
		file, unreadable := contexts.Load(dir)
		for _, k := range contexts.Keys(dir) {
			c, err := file.Get(k.Context)
			listed := err == nil || unreadable != nil
			keys = append(keys, hostKey{Key: k, otherContext: listed && k.Context != admintypes.HexID(h.ClusterID()), current: c.KeyFile == k.KeyFile})
		}
	}
	return keys
}

// ReadCredential reads a CA bundle, a certificate and, unless pemKey contains it, the key.
func ReadCredential(caFile, certFile, keyFile, pemKey string) (*admintypes.HostCredential, error) {
	ca, caErr := member.ReadFile(caFile)
	cert, certErr := member.ReadFile(certFile)
	key, keyErr := []byte(pemKey), error(nil)
	if pemKey == "" {
		key, keyErr = member.ReadFile(keyFile)
	}
	return &admintypes.HostCredential{CA: string(ca), Cert: string(cert), Key: string(key)}, errors.Join(caErr, certErr, keyErr)
}
