package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// tokenRecord is the row of one join token.
type tokenRecord struct {
	Hash    []byte    `json:"hash"`
	Expires time.Time `json:"expires"`
	By      string    `json:"by"`
	Parent  string    `json:"parent,omitempty"` // ISSUER/SERIAL of the creator's certificate
	Created time.Time `json:"created,omitzero"`
	Used    time.Time `json:"used,omitzero"`
	Key     []byte    `json:"key,omitempty"`    // SHA-256 of the public key that used it
	Member  string    `json:"member,omitempty"` // the member that joined with it
	// Silent lists the members that were unreachable when the token was created. It is nil for
	// tokens created by earlier releases, which did not check.
	Silent []string `json:"silent"`
	// Epoch is Options.Epoch at the creation of a join token. Earlier releases omit it.
	Epoch uint64 `json:"epoch,omitempty"`
}

// tokenExpired reports whether a join token is past its lifetime or predates a forced recovery, which
// may have lost the token's use or revocation.
func (b *base) tokenExpired(r *tokenRecord) bool {
	return b.o.Now().After(r.Expires) || b.o.Epoch != nil && r.Epoch < b.o.Epoch()
}

// Joining manages join tokens and join secrets, and admits the members that hold them.
type Joining struct {
	*base
	own     *ClusterIssuers
	members *MemberCertificates
}

// CreateToken creates a join token with the given lifetime. The cluster stores only its hash.
func (j *Joining) CreateToken(ctx context.Context, who policy.Principal, life time.Duration) (certs.Token, error) {
	if err := j.o.Core.Require(who, policy.JoinManage, actionToken); err != nil {
		return certs.Token{}, err
	}
	root := j.own.Root()
	if root == nil {
		return certs.Token{}, pkitypes.ErrNoAuthority
	}
	if life <= 0 || life > 30*24*time.Hour {
		return certs.Token{}, pkitypes.ErrBadRequest.WithHint("the lifetime of a token must be between 1 second and 30 days")
	}
	token, err := certs.NewToken(j.o.Rand, certs.RootDigest(root), j.o.Endpoints())
	if err != nil {
		return certs.Token{}, err
	}
	hash := token.Hash()
	record := tokenRecord{Hash: hash[:], Expires: j.o.Now().Add(life), By: who.String(), Parent: ParentOf(who), Created: j.now(), Silent: j.unreachableMembers()}
	if j.o.Epoch != nil {
		record.Epoch = j.o.Epoch()
	}
	if err := j.o.Core.RecordControl(who, actionToken, token.String()); err != nil {
		return certs.Token{}, err
	}
	if err := j.space.Store(ctx, tokenKey(token.ID), record); err != nil {
		return certs.Token{}, err
	}
	j.o.Log.Info("created a join token", "token", token, "by", who.String(), "expires", j.o.Now().Add(life))
	return token, nil
}

// RevokeToken expires a join token immediately. It does not remove a member that has already joined
// with the token.
func (j *Joining) RevokeToken(ctx context.Context, who policy.Principal, id string) error {
	if err := j.Administer(who, policy.JoinManage, "join token revoke", id); err != nil {
		return err
	}
	number, err := strconv.ParseUint(id, 16, 64)
	for err == nil {
		var record tokenRecord
		revision, err := j.space.Load(ctx, tokenKey(number), false, &record)
		if err != nil {
			return err
		}
		if revision == 0 {
			break
		}
		record.Expires = time.Unix(0, 0).UTC() // in the past on every member's clock
		if done, err := j.update(ctx, j.o.System, tokenKey(number), revision, record); err != nil || done {
			return err
		}
	}
	return pkitypes.ErrNoSuchToken.WithHint("see: holdfast credential list --kind join-token")
}

// Admit admits a new member. It binds the token to the request's key, adds the member as a learner,
// issues its certificates and returns the cluster secret. A request with the same key can be
// retried, for example after a lost response.
func (j *Joining) Admit(ctx context.Context, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	token, err := certs.ParseToken(r.Token)
	if err != nil {
		NoteCredential(ctx, "malformed join token", false)
		return nil, pkitypes.ErrBadToken
	}
	NoteCredential(ctx, token.String(), false)
	peer, serve, err := parseJoin(r)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(peer.RawSubjectPublicKeyInfo)
	record, err := j.claim(ctx, token, sum, j.checkSite(ctx, r))
	if err != nil {
		return nil, err
	}
	member, members, err := j.addOnce(ctx, r, token, record)
	if err != nil {
		return nil, err
	}
	return j.answerJoin(ctx, r, member, members, peer, serve)
}

// parseJoin validates r and returns its CSRs.
func parseJoin(r pkitypes.JoinRequest) (peer, serve *x509.CertificateRequest, err error) {
	if peer, err = certs.ParseRequest(r.PeerCSR); err == nil {
		serve, err = certs.ParseRequest(r.ServeCSR)
	}
	if err != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("%v", err)
	}
	return peer, serve, checkJoin(r)
}

func checkJoin(r pkitypes.JoinRequest) error {
	if len(r.PeerURLs) == 0 || len(r.PeerURLs) > 8 || len(r.Hosts) > 32 || r.Name == "" || len(r.Name) > 255 {
		return pkitypes.ErrBadRequest.WithHint("a joining member needs a name, 1 to 8 peer URLs and at most 32 host names")
	}
	for _, p := range r.PeerURLs {
		u, err := url.Parse(p)
		if err != nil || u.Scheme != "https" || u.Host == "" || u.Path != "" || u.User != nil {
			return pkitypes.ErrBadRequest.WithHint("peer URL %q: expected https://HOST:PORT", p)
		}
	}
	return nil
}

// checkSite returns an error if the joining member expects another datacenter or DNS domain.
func (j *Joining) checkSite(ctx context.Context, r pkitypes.JoinRequest) (err error) {
	site := config.DefaultSite()
	if j.o.Site != nil {
		if site, err = j.o.Site(ctx); err != nil {
			return err
		}
	}
	return config.Site{Datacenter: r.Datacenter, Domain: r.Domain}.Match(site)
}

// claim binds the token to a key, unless it is already bound to that key. If refusal is not nil, the
// token stays unused, and only the holder of a valid token learns of the refusal.
func (j *Joining) claim(ctx context.Context, token certs.Token, key [sha256.Size]byte, refusal error) (*tokenRecord, error) {
	for {
		kv, err := j.space.Get(ctx, tokenKey(token.ID), false)
		if err != nil {
			return nil, err
		}
		if kv == nil {
			return nil, pkitypes.ErrBadToken
		}
		var record tokenRecord
		if err := json.Unmarshal(kv.Value, &record); err != nil || len(record.Hash) != sha256.Size {
			return nil, fmt.Errorf("failed to decode the record of %v: %w", token, errors.Join(err, pkitypes.ErrBadToken))
		}
		genuine := token.Matches([sha256.Size]byte(record.Hash))
		if NoteCredential(ctx, token.String(), genuine); !genuine || j.tokenExpired(&record) {
			return nil, pkitypes.ErrBadToken
		}
		if refusal != nil {
			return nil, refusal
		}
		if record.Key != nil {
			if !bytes.Equal(record.Key, key[:]) {
				return nil, pkitypes.ErrBadToken
			}
			return &record, nil
		}
		record.Key, record.Used = key[:], j.now()
		// A joining member has no certificate yet, so the audit event identifies it by its public
		// key.
		if err := j.o.Core.RecordControl(policy.Principal{}, actionAdmit, fmt.Sprintf("%v for the key %x", token, key)); err != nil {
			return nil, err
		}
		done, err := j.update(ctx, j.o.System, tokenKey(token.ID), kv.ModRevision, record)
		if err != nil {
			return nil, err
		}
		if done {
			return &record, nil
		}
	}
}

// addOnce adds the member, or returns the member that was already added with this token. A token
// adds only one member, even if its holder sends concurrent requests.
func (j *Joining) addOnce(ctx context.Context, r pkitypes.JoinRequest, token certs.Token, record *tokenRecord) (state.Member, []state.Member, error) {
	members, err := j.o.Core.Membership.Members(ctx, j.o.System, true)
	if err != nil {
		return state.Member{}, nil, err
	}
	if record.Member != "" {
		return memberOfToken(record, members)
	}
	added, found, err := j.orphan(ctx, r, members)
	if err != nil {
		return state.Member{}, nil, err
	}
	if !found {
		var replaces bool
		added, members, replaces, err = j.o.Core.Membership.ReplaceMember(ctx, j.o.System, record.nameToReplace(r.Name, members), r.PeerURLs)
		if err == nil && !replaces {
			added, members, err = j.o.Core.Membership.MemberAdd(ctx, j.o.System, r.PeerURLs, true)
		}
		if err != nil {
			return state.Member{}, nil, withUnreachableHint(withPeerURLHint(err, r, members), r, j.o.Core.Membership.Disconnected())
		}
	}
	first, err := j.recordMember(ctx, token, record, added.ID)
	if err != nil {
		return state.Member{}, nil, err
	}
	if !first {
		if !found && record.Member != memberName(added.ID) {
			if _, err := j.o.Core.Membership.MemberRemove(ctx, j.o.System, added.ID); err != nil {
				return state.Member{}, nil, err
			}
		}
		if members, err = j.o.Core.Membership.Members(ctx, j.o.System, true); err != nil {
			return state.Member{}, nil, err
		}
		return memberOfToken(record, members)
	}
	j.o.Log.Info("admitted a member with a join token", "token", token, "member", record.Member, "peer-urls", r.PeerURLs)
	return added, members, nil
}

// withPeerURLHint adds a hint to err if an existing member already has the peer URLs of the joining
// member. Usually both are the same host, which has lost its disk.
func withPeerURLHint(err error, r pkitypes.JoinRequest, members []state.Member) error {
	if !errors.Is(err, state.ErrPeerURLExists) {
		return err
	}
	i := slices.IndexFunc(members, func(m state.Member) bool {
		return slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(r.PeerURLs, u) })
	})
	if i < 0 {
		return err // the member has been removed in the meantime
	}
	return state.ErrPeerURLExists.WithHint("member %x already has this peer URL, and is either reachable or has never started. If that member is permanently lost, remove it with "+
		"`holdfast member remove %x` and start again; otherwise use a different address for this member", members[i].ID, members[i].ID)
}

func memberName(id uint64) string { return fmt.Sprintf("%016x", id) }

// memberOfToken returns the member that was added with a token.
func memberOfToken(record *tokenRecord, members []state.Member) (state.Member, []state.Member, error) {
	for _, m := range members {
		if memberName(m.ID) == record.Member {
			return m, members, nil
		}
	}
	return state.Member{}, nil, pkitypes.ErrBadToken.WithHint("the member that joined with this token has been removed; create another token")
}

// orphan finds a member with the same peer URLs that was added by an earlier, interrupted attempt.
// A member that has a name or is recorded in a token's row is not an orphan.
func (j *Joining) orphan(ctx context.Context, r pkitypes.JoinRequest, members []state.Member) (state.Member, bool, error) {
	i := slices.IndexFunc(members, func(m state.Member) bool { return m.Name == "" && sameURLs(m.PeerURLs, r.PeerURLs) })
	if i < 0 {
		return state.Member{}, false, nil
	}
	err := j.space.Scan(ctx, caspace.Prefix(caspace.TokenRows), false, caspace.JSON(func(_ *mvcc.KV, other tokenRecord) error {
		if other.Member == memberName(members[i].ID) {
			return pkitypes.ErrBadToken.WithHint("member %s already has these peer URLs; it was added with another token and has never started. Remove that member first (`holdfast member remove %s`), or join with that token", other.Member, other.Member)
		}
		return nil
	}))
	return members[i], err == nil, err
}

// recordMember stores member in the token's row. If the row already has a member, it returns false
// and sets record to the stored row.
func (j *Joining) recordMember(ctx context.Context, token certs.Token, record *tokenRecord, member uint64) (first bool, err error) {
	for {
		var now tokenRecord
		revision, err := j.space.Load(ctx, tokenKey(token.ID), false, &now)
		if err != nil || revision == 0 {
			return false, cmp.Or[error](err, pkitypes.ErrBadToken)
		}
		if *record = now; now.Member != "" {
			return false, nil
		}
		record.Member = memberName(member)
		if done, err := j.update(ctx, j.o.System, tokenKey(token.ID), revision, record); done || err != nil {
			return done, err
		}
	}
}

func sameURLs(a, b []string) bool {
	x, y := slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b))
	return slices.Equal(x, y)
}

// answerJoin issues the member's certificates and builds the response.
func (j *Joining) answerJoin(ctx context.Context, r pkitypes.JoinRequest, m state.Member, members []state.Member, peer, serve *x509.CertificateRequest) (*pkitypes.JoinResponse, error) {
	answer := &pkitypes.JoinResponse{Cluster: j.o.Cluster, Member: m.ID, Secret: j.o.Secret(), Issuers: map[string][]byte{}}
	chain, err := j.members.issueTo(ctx, j.o.System, m.ID, certs.Request{Profile: certs.PeerProfile, CommonName: r.Name, Hosts: r.Hosts, Cluster: j.o.Cluster, Member: m.ID, Key: peer.PublicKey})
	if err != nil {
		return nil, err
	}
	answer.Peer = ders(chain)
	if chain, err = j.members.issueTo(ctx, j.o.System, m.ID, certs.Request{Profile: certs.ServerProfile, CommonName: r.Name, Hosts: r.Hosts, Key: serve.PublicKey}); err != nil {
		return nil, err
	}
	answer.Serve = ders(chain)
	t := j.own.Trusted()
	answer.Root, answer.Retired = t.Signs.Root.Raw, ders(t.Retired)
	for _, root := range t.Roots()[1:] { // the token may refer to the other generation's root
		answer.Retired = append(answer.Retired, root.Raw)
	}
	names := Roles()
	for role, cert := range j.own.Issuers() {
		answer.Issuers[names[role]] = cert.Raw
	}
	for _, o := range members {
		answer.Members = append(answer.Members, pkitypes.JoinMember{ID: o.ID, Name: o.Name, PeerURLs: o.PeerURLs, ClientURLs: o.ClientURLs, Learner: o.Learner})
	}
	status, err := j.o.Core.Status(ctx, j.o.System)
	if err != nil {
		return nil, err
	}
	answer.Level = status.FeatureLevel
	return answer, nil
}

func ders(chain []*x509.Certificate) [][]byte {
	var out [][]byte
	for _, c := range chain {
		out = append(out, c.Raw)
	}
	return out
}
