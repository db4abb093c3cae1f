package membercert

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

// Renewal keeps this member's certificates, its client context and the CAs of `holdfast server` up
// to date.
type Renewal struct {
	member.Runtime
	Data         *datadir.Dir
	Registry     *authn.Registry
	Authority    *authority.Authority
	KeepContext  func(context.Context)                          // renews the admin certificate of the host
	AgreedTime   func() (reached, notPassed time.Time, ok bool) // see health.Monitor.AgreedTime
	Certificates *Certificates
	ACME         *acme.Server

	busy         atomic.Bool // a renewal is running
	maintaining  atomic.Bool // CA maintenance is running
	renewingCRLs atomic.Bool // large CRLs are being renewed
	lastCheck    time.Time
	removed      int  // number of removed members at the last check
	behind       bool // the CA was rotated, but this member does not use the new CA yet
	namesRenewed bool // the certificates were renewed for the currently configured names
}

// SetUp writes the CA of a new cluster to the Raft log, loads the CA, and writes a client context
// for the user who started the server.
func (r *Renewal) SetUp(ctx context.Context) error {
	if err := r.establish(ctx); err != nil {
		return err
	}
	if err := r.Authority.ClusterIssuers.Load(ctx); err != nil {
		return err
	}
	if err := r.adoptTrust(); err != nil {
		return err
	}
	if err := r.createRootCRL(ctx); err != nil {
		r.Env.Log.Warn("failed to create the root CRL; retrying at the next start", "error", err)
	}
	r.renewForNames(ctx)
	r.KeepContext(ctx)
	if err := r.keepPrevious(ctx, r.Env.Now()); err != nil {
		r.Env.Log.Warn("failed to issue a certificate under the previous root for the public port; retrying", "error", err)
	}
	return nil
}

// establish writes the CA of a new cluster to the Raft log. Later calls do nothing.
func (r *Renewal) establish(ctx context.Context) error {
	id := r.Certificates.Current()
	own, ok, err := id.LoadAuthority(r.Data)
	if err != nil || !ok {
		return err
	}
	if err := r.Authority.ClusterIssuers.Establish(ctx, own); err != nil {
		return err
	}
	issuer := id.Signs.Issuers[policy.RoleMember]
	if err := r.Authority.MemberCertificates.Record(ctx, authority.BootstrapCertificate{Leaf: id.Peer.Chain[0], Issuer: issuer, Profile: certs.PeerProfile, Member: r.MemberID()}); err != nil {
		return err
	}
	if err := r.Authority.MemberCertificates.Record(ctx, authority.BootstrapCertificate{Leaf: id.Serve.Chain[0], Issuer: issuer, Profile: certs.ServerProfile}); err != nil {
		return err
	}
	return bootstrap.ForgetAuthority(r.Data)
}

// createRootCRL creates the root CRL if this member has the root key.
func (r *Renewal) createRootCRL(ctx context.Context) error {
	pem, ok, err := r.Certificates.RootKey()
	if err != nil || !ok {
		return err
	}
	key, err := certs.ParseKey(pem)
	if err != nil || !certs.KeyMatches(key, r.Authority.ClusterIssuers.Root()) { // the root was just rotated; follow will call this again
		return err
	}
	return r.Authority.CRLs.CreateRootCRL(ctx, key)
}

const renewCheckInterval = time.Minute

// Tick is called every second and must not block. Each slow task runs in its own goroutine, one
// instance at a time.
func (r *Renewal) Tick(now time.Time) {
	if !wait.Closed(r.Life.Ready) {
		return
	}
	if r.IsLeader() {
		r.startTask(&r.maintaining, 30*time.Second, r.maintain)
		r.startTask(&r.renewingCRLs, 10*time.Minute, r.renewLargeCRLs)
	}
	r.follow(now)
}

// startTask runs task in the background, unless running shows that its previous run has not ended.
func (r *Renewal) startTask(running *atomic.Bool, timeout time.Duration, task func(context.Context)) {
	if running.Swap(true) {
		return
	}
	r.Life.Work.Go(func() {
		defer running.Store(false)
		ctx, cancel := context.WithTimeout(r.Life.Ctx, timeout)
		defer cancel()
		task(ctx)
	})
}

// follow picks up changes to the CA and renews any certificates that are due. Renewal requires a
// quorum.
func (r *Renewal) follow(now time.Time) {
	r.startTask(&r.busy, 30*time.Second, func(ctx context.Context) {
		moved, err := r.Authority.ClusterIssuers.Refresh(ctx)
		if err != nil && r.Life.Ctx.Err() == nil {
			r.Env.Log.Warn("failed to load the rotated cluster CA; retrying in a second", "error", err)
		}
		r.behind = r.behind || moved
		removed := r.Authority.Removals.Count() // removing a member on this host also revokes the context's certificate
		if !r.behind && wait.Elapsed(r.lastCheck, now) < renewCheckInterval && removed == r.removed {
			return
		}
		r.lastCheck, r.removed = now, removed
		if reached, _, ok := r.AgreedTime(); ok { // before renew, which fails if the issuers have expired
			if err := r.Authority.ClusterRotation.RenewIssuers(ctx, reached); err != nil && r.Life.Ctx.Err() == nil {
				r.Env.Log.Warn("failed to renew the cluster's issuers; retrying", "error", err)
			}
		}
		err = r.renew(ctx, now)
		if err == nil && r.behind {
			err = r.createRootCRL(ctx)
		}
		if err == nil {
			err = r.Authority.ClusterRotation.Adopted(ctx)
		}
		if err == nil {
			r.behind = false
			return
		}
		again := "a minute"
		if r.behind {
			again = "a second"
		}
		if r.Life.Ctx.Err() == nil {
			r.Env.Log.Warn("failed to renew certificates; retrying in "+again, "error", err)
		}
	})
}

// maintain runs periodic CA maintenance on the leader, one round at a time.
func (r *Renewal) maintain(ctx context.Context) {
	err := errors.Join(r.Authority.Maintain(ctx), r.Authority.CertificateLog.AppendLog(ctx), r.ACME.Clean(ctx), r.Authority.SharedSecrets.DeleteRemovedConfigurations(ctx))
	if err != nil && r.Life.Ctx.Err() == nil {
		r.Env.Log.Warn("CA maintenance failed; retrying in a second", "error", err)
	}
}

// renewLargeCRLs signs large CRLs on the leader. The method runs separately from maintain, so that
// signing does not delay other maintenance tasks.
func (r *Renewal) renewLargeCRLs(ctx context.Context) {
	if err := r.Authority.CRLs.RenewLargeCRLs(ctx); err != nil && r.Life.Ctx.Err() == nil {
		r.Env.Log.Warn("failed to renew a large CRL; retrying in a second", "error", err)
	}
}

// adoptTrust updates this member's trusted certificates to match the cluster's.
func (r *Renewal) adoptTrust() error {
	id := r.Certificates.Current()
	if t := r.Authority.ClusterIssuers.Trusted(); !t.Equal(&id.Trusted) {
		id.Trusted = t
		return r.Certificates.adopt(id)
	}
	return nil
}

// renew replaces certificates that have passed two thirds of their lifetime or whose CA has been
// rotated.
func (r *Renewal) renew(ctx context.Context, now time.Time) error {
	if err := r.adoptTrust(); err != nil {
		return err
	}
	if err := r.keepPrevious(ctx, now); err != nil { // before the server certificate moves to the new root
		return err
	}
	r.renewForNames(ctx) // in case it failed at the start
	id := r.Certificates.Current()
	for _, c := range []struct {
		pair    *authn.Pair
		profile certs.Profile
	}{{&id.Peer, certs.PeerProfile}, {&id.Serve, certs.ServerProfile}} {
		if now.Before(authn.RenewAt(c.pair.Chain[0])) && !r.Premature(c.pair.Chain[0]) && c.pair.Chain[1].Equal(id.Signs.Issuers[policy.RoleMember]) {
			continue
		}
		pair, err := r.issue(ctx, c.profile)
		if err != nil {
			return err
		}
		*c.pair = pair
		if err := r.Certificates.adopt(id); err != nil { // immediately, since peers pin this member's most recently issued key
			return err
		}
	}
	r.KeepContext(ctx)
	return r.Authority.MemberCertificates.ReleasePin(ctx, id.Peer.Chain[0])
}

// Premature reports whether c, a certificate of this member or its host, was issued by a clock that
// ran ahead.
func (r *Renewal) Premature(c *x509.Certificate) bool {
	return r.Authority.Premature(c, r.Authority.ClusterIssuers.Issuers()[policy.RoleMember])
}

// renewForNames replaces certificates that lack any of this member's currently configured names or
// addresses. The new certificates also contain the previous names, so clients can keep using the
// previous names until the next renewal.
func (r *Renewal) renewForNames(ctx context.Context) {
	id := r.Certificates.Current()
	lacking := missingNames(id.Serve.Chain[0], bootstrap.Hosts(r.Config))
	if len(lacking) == 0 || r.namesRenewed {
		return
	}
	r.namesRenewed = true
	var err error
	former := namesOf(id.Serve.Chain[0])
	former = former[:min(len(former), maxPreviousNames)] // the newest come first
	if id.Peer, err = r.issue(ctx, certs.PeerProfile, former...); err == nil {
		err = r.Certificates.adopt(id) // as in renew
	}
	if err == nil {
		if id.Serve, err = r.issue(ctx, certs.ServerProfile, former...); err == nil {
			err = r.Certificates.adopt(id)
		}
	}
	if err != nil {
		r.namesRenewed = false
		r.Env.Log.Warn("failed to add the new names to this member's certificates", "names", lacking, "error", err)
		return
	}
	r.Env.Log.Info("added the new names to this member's certificates", "names", lacking)
}

// maxPreviousNames limits the number of previous names in a certificate, because some members get a
// new address on every start.
const maxPreviousNames = 16

// namesOf lists the names and addresses in a certificate.
func namesOf(c *x509.Certificate) []string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// missingNames returns the hosts that the certificate does not contain.
func missingNames(c *x509.Certificate, hosts []string) []string {
	have := namesOf(c)
	return slices.DeleteFunc(slices.Clone(hosts), func(h string) bool {
		if ip := net.ParseIP(h); ip != nil {
			h = ip.String()
		}
		return slices.ContainsFunc(have, func(name string) bool { return strings.EqualFold(name, h) })
	})
}

// issue creates a key and issues a certificate for it that contains this member's current names and
// the given previous names.
func (r *Renewal) issue(ctx context.Context, profile certs.Profile, former ...string) (authn.Pair, error) {
	key, err := certs.GenerateKey(r.Env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	q := certs.Request{Profile: profile, CommonName: r.Config.Name, Hosts: bootstrap.Hosts(r.Config), Key: key.Public()}
	for _, h := range former {
		if !slices.Contains(q.Hosts, h) {
			q.Hosts = append(q.Hosts, h)
		}
	}
	if profile == certs.PeerProfile {
		q.Cluster, q.Member = r.ClusterID(), r.MemberID()
		if err := r.Authority.MemberCertificates.HoldPin(ctx, r.Certificates.Current().Peer.Chain[0]); err != nil {
			return authn.Pair{}, err
		}
	}
	chain, err := r.Authority.MemberCertificates.Issue(ctx, member.Self, q)
	if err != nil {
		return authn.Pair{}, err
	}
	return authn.Pair{Chain: chain, Key: key}, nil
}
