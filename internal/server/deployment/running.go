package deployment

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// strandedElections is how many election timeouts a member waits for a leader before it looks for
// another way to continue.
const strandedElections = 5

// Run follows the list until the member stops.
func (h *Host) Run() {
	for ctx, started := h.Life.Ctx, h.Env.Now(); h.listed; {
		why, err := h.round(ctx, started)
		if err != nil {
			why = failure("cannot follow cluster.members", err)
		}
		if !h.pause(ctx, why) {
			return
		}
	}
}

// round acts once, and returns why the member waits.
func (h *Host) round(ctx context.Context, started time.Time) (step, error) {
	s := h.reload()
	members, err := h.Members(ctx)
	if err != nil || h.isDrill(ctx) {
		return step{}, err
	}
	if slices.Contains(h.Core.RemovedMembers(), h.MemberID()) { // it stopped before it had set its data aside
		h.Life.Cancel(replica.ErrRemoved)
		return step{}, nil
	}
	raft, entries := h.Replica.Status(), s.entries
	if s.invalid == nil {
		if err := h.store(func(r *record) { r.Forced = spentForce(r.Forced, s.Force, h.Config.Name, raft.Leader != 0) }); err != nil {
			return step{}, err
		}
	}
	if h.stage() == stageServing && raft.Leader != 0 {
		// The connected members already exchange health reports.
		silent := h.Core.Membership.Disconnected()
		h.survey(ctx, slices.DeleteFunc(slices.Clone(entries), func(e config.ListedMember) bool {
			named := func(m state.Member) bool { return m.Name == e.Name }
			return slices.ContainsFunc(members, named) && !slices.ContainsFunc(silent, named)
		}))
		if err := h.checkAlone(ctx, members); err != nil {
			h.Life.Cancel(h.Disk.Advise(err))
		}
		h.register(ctx, s.secret)
		return step{}, nil
	}
	v := h.view(ctx, members)
	patience := h.Env.Now().Add(-strandedElections * time.Duration(h.Config.Raft.Election))
	v.stranded = raft.Leader == 0 && raft.Applied >= raft.Committed && started.Before(patience) && raft.NoLeaderSince.Before(patience)
	peers, own := h.survey(ctx, entries)
	if err := h.refuseCopy(own); err != nil {
		h.Life.Cancel(h.Disk.Advise(err))
		return step{}, nil
	}
	next := decideMember(v, peers)
	if why, twin := twoHosts(v.report, own); twin && (next.reason != "" || next.action == actForce) {
		next = why
	}
	switch next.action {
	case actAdvance:
		if err = h.store(func(r *record) { r.Stage = next.stage }); err == nil && next.stage == stageServing {
			close(h.formed)
		}
		h.changed = h.Env.Now()
	case actDiscard:
		h.Life.Cancel(errDiscarded)
	case actForce:
		if err = h.store(func(r *record) { r.Forcing = v.Generation }); err == nil {
			h.Log.Warn("all other listed members are empty; restarting to apply cluster.force", "generation", v.Generation)
			h.Life.Cancel(member.ErrStartAgain)
		}
	default:
		return next, nil
	}
	return step{}, err
}

// register records the secret as a credential.
func (h *Host) register(ctx context.Context, secret certs.JoinSecret) {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	if secret.ID() == "" || !wait.Closed(h.Life.Ready) {
		return
	}
	if err := h.Authority.Joining.RegisterSecret(ctx, secret.ID()); err != nil {
		h.Log.Debug("failed to record the join secret; retrying", "error", err) // the status reports the cause
	}
}

// isDrill also recognizes a member that has joined a drill with a token.
func (h *Host) isDrill(ctx context.Context) bool {
	of, _ := h.Backups.DrillOf(ctx) // admit checks the error
	return of != ""
}

// view describes the member. The replica need not be open.
func (h *Host) view(ctx context.Context, members []state.Member) view {
	s := h.current()
	v := view{Name: h.Config.Name, List: s.list, Stage: h.stage(), Cluster: h.ClusterID(), Member: h.MemberID(), forced: s.record.Forced}
	v.Run, v.PeerURLs = h.run, h.Config.Advertise.Peer.Strings()
	if s.invalid == nil {
		v.force = s.Force
	}
	var ids []uint64
	for _, m := range members {
		if ids = append(ids, m.ID); m.Learner {
			v.learners++
		} else {
			v.voters = append(v.voters, m.ID)
		}
		if m.ID != v.Member && !s.lists(m.Name, m.PeerURLs) { // a learner may have been promoted since
			v.unlisted = append(v.unlisted, cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")))
		}
	}
	revoked, err := h.Authority.Joining.SecretRevoked(ctx, s.secret.ID())
	v.Generation, v.Voters, v.revoked = generation(v.Cluster, ids), len(v.voters), revoked || err != nil
	if h.Replica != nil {
		raft := h.Replica.Status()
		v.Leader, v.Term, v.Index = raft.Leader != 0 && slices.Contains(v.voters, v.Member), raft.LastTerm, raft.Last
	}
	return v
}

// lists reports whether a member has an entry. A member that has never started has only its URLs.
func (s settings) lists(name string, peerURLs []string) bool {
	return slices.ContainsFunc(s.entries, func(e config.ListedMember) bool { return e.Name == name || name == "" && atHost(peerURLs, e.Host) })
}

// Recover applies cluster.force if the previous run has decided to. It queries the other hosts
// again, because any amount of time may have passed.
func (h *Host) Recover(ctx context.Context, start *joining.ForcedStart) error {
	s := h.current()
	if s.record.Forcing == "" {
		return nil
	}
	v, forced := h.view(ctx, nil), s.record.Forced
	v.Generation, v.stranded = s.record.Forcing, true // the log has not been replayed yet
	if peers, _ := h.survey(ctx, s.entries); decideMember(v, peers).action == actForce {
		switch err := start.Declared(ctx, v.Generation); {
		case err == nil:
			forced = v.Generation
		case fault.From(err).Kind != fault.Conflict:
			return err
		default:
			h.Log.Warn("cluster.force was refused", "error", err, "hint", fault.From(err).Hint)
		}
	}
	return h.store(func(r *record) { r.Forcing, r.Forced = "", forced })
}

// Handler serves the other listed hosts, even before the member is ready, and passes all other
// requests to public.
func (h *Host) Handler(public http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !h.listed || r.URL.Path != exchangePath || h.isDrill(r.Context()) {
			public.ServeHTTP(w, r)
			return
		}
		ctx, s := authority.WithPublicRequest(r.Context()), h.current().settings
		authority.NoteCredential(ctx, "unknown join secret", false)
		var refusal error
		err := serveExchange(w, r, s.secret, func(q request) (out response) {
			if q.Join != nil && q.To == h.Config.Name {
				authority.NoteCredential(ctx, fmt.Sprintf("%v for %.255q", s.secret, q.Join.Name), true)
				if out.Joined, refusal = h.admit(ctx, s, *q.Join); refusal != nil {
					f := fault.From(refusal)
					if out.Refusal = (&admintypes.Problem{Kind: uint8(f.Kind), Error: f.Reason, Hint: f.Hint}); f.Kind == fault.Internal {
						h.Log.Warn("failed to admit a listed member", "error", refusal)
					}
				}
			}
			if q.Member == h.MemberID() && q.Run != h.run {
				h.Replica.NoteCopy(r.RemoteAddr)
			}
			members, _ := h.Members(ctx) // a member without a readable state still prevents a bootstrap
			out.Report = h.view(ctx, members).report
			return out
		})
		h.Authority.AuditPublicRefusal(ctx, "join secret use", r.RemoteAddr, cmp.Or(err, refusal))
	})
}

var (
	errUnlisted  = fault.New(fault.Denied, "the joining host is not listed under this name and address")
	errCallBack  = fault.New(fault.Denied, "the joining host does not respond at its listed address")
	errSucceeded = fault.New(fault.Denied, "the cluster has failed over to another cluster")
)

func (h *Host) admit(ctx context.Context, s settings, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	if of, err := h.Backups.DrillOf(ctx); err != nil || of != "" {
		return nil, cmp.Or[error](err, errUnlisted)
	}
	status, err := h.Core.Status(ctx, member.Self)
	switch {
	case err != nil:
		return nil, err
	case status.ReadOnly != nil && status.ReadOnly.Successor != "":
		return nil, errSucceeded.WithHint("list the members of that cluster in cluster.members, or fail back with `holdfast standby run --replace`")
	case h.Authority.ClusterIssuers.Root() == nil:
		return nil, fault.New(fault.Unavailable, "the cluster is starting")
	}
	if r.Hosts, err = s.verify(ctx, h.Env.Authn(), r); err != nil {
		return nil, err
	}
	joined, err := h.Authority.Joining.AdmitListed(ctx, s.secret.ID(), r)
	if errors.Is(err, pkitypes.ErrSecretRevoked) && h.stage() == stageForming {
		err = pkitypes.ErrSecretRevoked.WithHint(hintFormingRevoked)
	}
	return joined, err
}

// verify checks that r comes from the listed host of its name, and returns the hosts to certify.
func (s settings) verify(ctx context.Context, env authn.Env, r pkitypes.JoinRequest) (hosts []string, err error) {
	e, ok := s.entry(r.Name)
	if !ok || !atHost(r.PeerURLs, e.Host) {
		return nil, errUnlisted.WithHint("%s. If advertise.peer is set, it must name the listed host", hintSameFile)
	}
	at, key := ask(ctx, env, s.secret, e, request{}), keyOf(r.PeerCSR)
	if !at.vacant() || key == nil || !bytes.Equal(at.Key, key) {
		return nil, errCallBack.WithHint("%s. Check that the members reach this host at %s", cmp.Or(at.silence, "another host responds under this name"), e.Address())
	}
	return bootstrap.HostsOf(config.URLs{{Host: e.Address()}}), nil
}

// atHost reports whether there are URLs, and all of them have the given host.
func atHost(urls []string, host string) bool {
	return len(urls) > 0 && !slices.ContainsFunc(urls, func(text string) bool {
		u, err := url.Parse(text)
		return err != nil || !strings.EqualFold(u.Hostname(), host)
	})
}

// keyOf returns the SHA-256 of the key in a certificate signing request, or nil if it is invalid.
func keyOf(der []byte) []byte {
	csr, err := certs.ParseRequest(der)
	if err != nil {
		return nil
	}
	sum := sha256.Sum256(csr.RawSubjectPublicKeyInfo)
	return sum[:]
}
