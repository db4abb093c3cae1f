package bootstrap

import (
	"cmp"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
)

// siteLevel is the lowest feature level of a cluster with its own datacenter or DNS domain.
const siteLevel uint32 = 12

var errNoToken = fault.New(fault.Invalid, "joining the cluster: there is no join token")

// server creates a single-member cluster with its own CA, or joins a cluster with a token.
// The reserved argument is the result of RefuseReserved, or nil if the caller supplies the data.
func (cr *Creator) server(ctx context.Context, reserved error) (*Member, error) {
	switch d := membership.Decide(membership.Disk{Reserved: reserved != nil}, membership.Config{Join: cr.Config.Joins(), Expect: 1}, nil); {
	case d.Action == membership.Join:
		return cr.byToken(ctx)
	case d.Action != membership.Bootstrap:
		return nil, reserved
	}
	return cr.Found(0)
}

// Found creates the only member of a new cluster, and its CA. If cluster is 0, the ID is random.
func (cr *Creator) Found(cluster uint64) (*Member, error) {
	f, err := cr.First()
	if err != nil {
		return nil, err
	}
	f.Cluster, f.Secure = cmp.Or(cluster, f.Cluster), true
	secret := make([]byte, SecretSize)
	if _, err := io.ReadFull(cr.Env.Rand, secret); err != nil {
		return nil, err
	}
	return f, cr.CertifyWithNewCA(f, secret)
}

// CertifyWithNewCA is like Certify, but creates the cluster CA and stores the key of its root.
func (cr *Creator) CertifyWithNewCA(f *Member, secret []byte) error {
	own, err := authority.NewBootstrap(certs.Source{Now: cr.Env.Now(), Rand: cr.Env.Rand}, f.Cluster)
	if err != nil {
		return err
	}
	root, err := certs.EncodeKey(own.RootKey)
	if err != nil {
		return err
	}
	if err := cr.Data.Store(layout.RootKey, root); err != nil { // kept permanently
		return err
	}
	return cr.Certify(own, f, secret)
}

// Certify issues the certificates of a cluster's first member from its CA, and stores them along
// with the issuer keys and the cluster secret.
func (cr *Creator) Certify(own authority.Bootstrap, f *Member, secret []byte) error {
	if err := cr.keepIssuers(own); err != nil {
		return err
	}
	id := Identity{}
	id.Signs = authority.Generation{Root: own.Root, Issuers: map[policy.Role]*x509.Certificate{}}
	for _, i := range own.Issuers {
		id.Signs.Issuers[i.Role] = i.Certificate
	}
	var err error
	if id.Peer, err = cr.UnrecordedPair(own, certs.PeerProfile, f); err != nil {
		return err
	}
	if id.Serve, err = cr.UnrecordedPair(own, certs.ServerProfile, f); err != nil {
		return err
	}
	return errors.Join(id.Store(cr.Data), cr.Data.Store(layout.Secret, secret))
}

// keepIssuers stores the issuer keys on disk until the Raft log contains both them and the records
// of this member's first certificates.
func (cr *Creator) keepIssuers(seed authority.Bootstrap) error {
	names := authority.Roles()
	f := issuersFile{Keys: map[string][]byte{}}
	for _, i := range seed.Issuers {
		key, err := certs.EncodeKey(i.Signer)
		if err != nil {
			return err
		}
		f.Keys[names[i.Role]] = key
	}
	return cr.Data.StoreJSON(layout.IssuerKeys, f)
}

// UnrecordedPair issues a member's certificate while there is no log to record it in. Only the peer
// profile needs f.
func (cr *Creator) UnrecordedPair(seed authority.Bootstrap, profile certs.Profile, f *Member) (authn.Pair, error) {
	key, err := certs.GenerateKey(cr.Env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	r := certs.Request{Profile: profile, CommonName: cr.Config.Name, Hosts: Hosts(cr.Config), Key: key.Public(), Life: authority.LeafLifetime}
	if profile == certs.PeerProfile {
		r.Cluster, r.Member = f.Cluster, f.Member
	}
	issuer := seed.Issuer(policy.RoleMember)
	leaf, err := certs.Issue(certs.Source{Now: cr.Env.Now(), Rand: cr.Env.Rand}, issuer, r)
	if err != nil {
		return authn.Pair{}, err
	}
	return authn.Pair{Chain: []*x509.Certificate{leaf, issuer.Certificate}, Key: key}, nil
}

// joiningFile stores the keys during a join, so that a member that crashes can resume with the same
// identity.
type joiningFile struct {
	PeerKey  []byte `json:"peerKey"`
	ServeKey []byte `json:"serveKey"`
}

// joiningKeys returns the stored keys. The first call creates them.
func (cr *Creator) joiningKeys() (f joiningFile, err error) {
	ok, err := cr.Data.LoadJSON(layout.Joining, &f)
	if err != nil || ok {
		return f, err
	}
	if f, err = cr.newKeys(); err != nil {
		return f, err
	}
	return f, cr.Data.StoreJSON(layout.Joining, f)
}

func (cr *Creator) newKeys() (f joiningFile, err error) {
	for _, into := range []*[]byte{&f.PeerKey, &f.ServeKey} {
		key, err := certs.GenerateKey(cr.Env.Rand)
		if err != nil {
			return f, err
		}
		if *into, err = certs.EncodeKey(key); err != nil {
			return f, err
		}
	}
	return f, nil
}

// byToken joins a running cluster with a token.
func (cr *Creator) byToken(ctx context.Context) (*Member, error) {
	text, err := cr.Config.JoinToken()
	if err != nil {
		return nil, errNoToken.WithHint("%v. Create a token with `holdfast token create` on a running member. To create a new cluster instead, start without --join and --join-file", err)
	}
	token, err := certs.ParseToken(text)
	if err != nil {
		return nil, fmt.Errorf("joining the cluster: %w", err)
	}
	keys, err := cr.joiningKeys()
	if err != nil {
		return nil, err
	}
	answer, err := cr.askWith(ctx, token, keys)
	if err != nil {
		return nil, err
	}
	return admitted(cr.Data, cr.Env.Log, answer, keys)
}

// askWith asks the token's cluster to admit a member with the given keys, and validates the
// response.
func (cr *Creator) askWith(ctx context.Context, token certs.Token, keys joiningFile) (*pkitypes.JoinResponse, error) {
	r, err := cr.requestFor(keys)
	if err != nil {
		return nil, err
	}
	r.Token = token.Text()
	answer, err := cr.askToJoin(ctx, token, r)
	if err != nil {
		return nil, err
	}
	// The root can differ from the token's after a rotation. The connection has already proved that
	// this is the same cluster.
	if _, err := identityIn(answer, keys).open(); err != nil {
		return nil, fmt.Errorf("invalid response from the cluster: %w", err)
	}
	return answer, nil
}

func (cr *Creator) requestFor(keys joiningFile) (r pkitypes.JoinRequest, err error) {
	r = pkitypes.JoinRequest{Name: cr.Config.Name, PeerURLs: cr.Config.Advertise.Peer.Strings(), Hosts: Hosts(cr.Config)}
	site := cr.Config.Site()
	r.Datacenter, r.Domain = site.Datacenter, site.Domain
	if r.PeerCSR, err = cr.signingRequest(keys.PeerKey); err == nil {
		r.ServeCSR, err = cr.signingRequest(keys.ServeKey)
	}
	return r, err
}

// JoinRequest returns a request without a token. Its keys are the same after a restart.
func (cr *Creator) JoinRequest() (pkitypes.JoinRequest, error) {
	keys, err := cr.joiningKeys()
	if err != nil {
		return pkitypes.JoinRequest{}, err
	}
	return cr.requestFor(keys)
}

// Admitted creates the member from a cluster's response to JoinRequest.
func (cr *Creator) Admitted(answer *pkitypes.JoinResponse) (*Member, error) {
	if err := cr.Config.Site().Match(config.DefaultSite()); err != nil && answer.Level < siteLevel {
		return nil, err // a member that runs an earlier release has ignored the names
	}
	keys, err := cr.joiningKeys()
	if err != nil {
		return nil, err
	}
	if _, err := identityIn(answer, keys).open(); err != nil {
		return nil, fmt.Errorf("invalid response from the cluster: %w", err)
	}
	return admitted(cr.Data, cr.Env.Log, answer, keys)
}

func identityIn(answer *pkitypes.JoinResponse, keys joiningFile) *identFile {
	return &identFile{Root: answer.Root, Issuers: answer.Issuers, Peer: answer.Peer, Serve: answer.Serve, PeerKey: keys.PeerKey, ServeKey: keys.ServeKey, Retired: answer.Retired}
}

// admitted stores the identity of a member that a cluster has admitted.
func admitted(d *datadir.Dir, log *slog.Logger, answer *pkitypes.JoinResponse, keys joiningFile) (*Member, error) {
	f := &Member{Level: answer.Level, Secure: true}
	f.Cluster, f.Member = answer.Cluster, answer.Member
	for _, m := range answer.Members {
		f.Members = append(f.Members, state.Member{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.Learner})
		if successor, ok := state.Successor(m.PeerURLs); ok && successor == answer.Member {
			log.Warn("this member is replacing an unreachable member, which will be removed once this member has caught up",
				"lost", fmt.Sprintf("%016x", m.ID), "name", m.Name, "hint", "if that member is only stopped, start it now to keep both members")
		}
	}
	return f, errors.Join(d.StoreJSON(layout.Identity, identityIn(answer, keys)), d.Store(layout.Secret, answer.Secret))
}

func (cr *Creator) signingRequest(pem []byte) ([]byte, error) {
	key, err := certs.ParseKey(pem)
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(cr.Env.Rand, &x509.CertificateRequest{Subject: pkix.Name{CommonName: cr.Config.Name}}, key)
}

// join makes one attempt to join, unless this member's key provider depends on the cluster.
func (cr *Creator) join(ctx context.Context, token certs.Token, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	err := cr.Data.Keys().RefuseProvidersOf(ctx, func() (uint64, error) {
		id, err := adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: cr.Env}).Cluster(ctx, token)
		if err != nil && isPermanent(err) {
			return 0, nil // an earlier release does not say; the member's status reports a cycle later
		}
		return id, err
	})
	if err != nil {
		return nil, err
	}
	answer, err := adminclient.Join(ctx, cr.Env, token, r)
	if !errors.Is(err, pkitypes.ErrBadRequest) || !strings.Contains(fault.From(err).Hint, "unknown field") {
		return answer, err
	}
	// The member runs a release that does not know the names, so its cluster has the defaults.
	if err := cr.Config.Site().Match(config.DefaultSite()); err != nil {
		return nil, err
	}
	r.Datacenter, r.Domain = "", ""
	return adminclient.Join(ctx, cr.Env, token, r)
}

// askToJoin sends the join request to the token's endpoints until one of them admits this member.
// askToJoin retries errors that may be temporary, such as unreachable endpoints or a cluster that
// has just lost a member, for up to JoinTimeout. Other errors are final.
func (cr *Creator) askToJoin(ctx context.Context, token certs.Token, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, JoinTimeout)
	defer cancel()
	for {
		answer, err := cr.join(ctx, token, r)
		if err == nil {
			return answer, nil
		}
		if errors.Is(err, state.ErrPeerURLExists) { // retrying does not help
			return nil, fmt.Errorf("joining the cluster: %w", adviseTaken(err))
		}
		if isPermanent(err) {
			return nil, fmt.Errorf("joining the cluster: %w", adviseToken(err))
		}
		err = fmt.Errorf("joining the cluster: %w", err)
		args := []any{"error", err}
		if hint := fault.From(err).Hint; hint != "" {
			args = append(args, "hint", hint)
		}
		cr.Env.Log.Info("not admitted yet; retrying", args...)
		if !wait.For(ctx, joinPause) {
			return nil, err
		}
	}
}

// isPermanent reports whether err is a permanent rejection of a joining member.
func isPermanent(err error) bool {
	var refusal *fault.Error
	return errors.Is(err, state.ErrPeerURLExists) || errors.As(err, &refusal) && refusal.Kind != fault.Unavailable && refusal.Kind != fault.Conflict
}

// adviseTaken adds a hint if another member has this member's peer URL. Members that run earlier
// versions do not send a hint.
func adviseTaken(err error) error {
	if f := fault.From(err); f.Hint != "" {
		return err
	}
	return state.ErrPeerURLExists.WithHint("a member with this peer URL already exists. If it is this host's previous member, find its ID with " +
		"`holdfast member list`, remove it with `holdfast member remove ID` and restart. Otherwise choose a different address for this member")
}

// adviseToken adds a hint if the cluster rejects the token. A reinstalled host often still has its
// old, used token.
func adviseToken(err error) error {
	if !errors.Is(err, pkitypes.ErrBadToken) || fault.From(err).Hint != "" {
		return err
	}
	return pkitypes.ErrBadToken.WithHint("join tokens are single-use and expire, also in a recovery: create a new token with `holdfast token create` on a running member, and restart with the new token")
}

// JoinTimeout is how long a member keeps trying to join a cluster.
const JoinTimeout = time.Minute

const joinPause = time.Second
