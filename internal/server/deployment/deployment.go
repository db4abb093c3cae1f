package deployment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// The intervals between two rounds.
const (
	fastPeriod = 250 * time.Millisecond // for a while after a change
	slowPeriod = 2 * time.Second
)

// record is what a listed host remembers across restarts.
type record struct {
	Own     config.ListedMember `json:"own"`               // used if a later start cannot find the host's entry
	Adopted bool                `json:"adopted,omitempty"` // clients know the member by another address

	List    string `json:"list,omitempty"` // the list for which Attempt is valid
	Attempt uint64 `json:"attempt,omitempty,string"`
	Cluster uint64 `json:"cluster,omitempty,string"` // the cluster for which Stage is valid
	Stage   stage  `json:"stage,omitempty"`

	Forcing string `json:"forcing,omitempty"` // the generation that the next start may end
	Forced  string `json:"forced,omitempty"`  // the generation in cluster.force, once it was ended or has had a leader
}

// settings holds the last valid contents of the cluster section and of the secret file.
type settings struct {
	config.Cluster
	entries []config.ListedMember
	list    string // digest of entries
	secret  certs.JoinSecret
	invalid error // why the files could not be read again
}

// reload returns the current settings. The part that cannot be read keeps its value.
func (s settings) reload(c *config.Config) settings {
	section, err := c.ReadCluster()
	if err == nil && !section.Listed() {
		err = errors.New("cluster.members was removed, which takes effect at the next start")
	}
	if s.invalid = err; err == nil {
		s.Cluster = section
	}
	s.entries, _ = s.Entries() // the section has been validated
	var lines []string
	for _, e := range s.entries {
		lines = append(lines, e.Name+"="+e.Address())
	}
	s.list = digest(lines...)
	var secret certs.JoinSecret
	text, err := userfile.ReadSecret(s.SecretFile)
	if err == nil {
		secret, err = certs.ParseJoinSecret(text)
	}
	if err != nil {
		if errors.Is(err, fs.ErrPermission) {
			s.invalid = nil // a closed directory also hides the configuration, and only this error explains it
		}
		s.invalid = cmp.Or(s.invalid, fmt.Errorf("cluster.secret-file %s: %w", s.SecretFile, explainDenied(s.SecretFile, err)))
		return s
	}
	s.secret = secret
	return s
}

func (s settings) entry(name string) (config.ListedMember, bool) {
	i := slices.IndexFunc(s.entries, func(e config.ListedMember) bool { return e.Name == name })
	if i < 0 {
		return config.ListedMember{}, false
	}
	return s.entries[i], true
}

// snapshot is the state that handlers share with the loop, which is its only writer.
type snapshot struct {
	settings
	record record
	empty  report   // the host's report while it has no member
	peers  []report // of the last round
	waits  step
}

// Host is the part of a member that follows the member list. Without a list, and in a drill, it
// leaves the member's behavior unchanged.
type Host struct {
	member.Runtime
	Disk    *member.Disk
	Creator func() *bootstrap.Creator
	Binder  func() listeners.Binder

	// Open does not use these components. Recover needs all but Replica.
	Core      *core.Core
	Authority *authority.Authority
	Backups   *backup.Service
	Replica   *replica.Replica

	listed  bool
	run     uint64        // see report.Run
	formed  chan struct{} // closed once the member may serve; nil if it could at its start
	leaving error         // why Close sets the member aside, or nil
	changed time.Time     // when the reason for waiting last changed

	mu    sync.Mutex // leaf lock
	state snapshot
}

func (h *Host) current() snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state
}

func (h *Host) update(change func(*snapshot)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change(&h.state)
}

// store changes the record. Other hosts see the change only after it is durable.
func (h *Host) store(change func(*record)) error {
	r := h.current().record
	if change(&r); r == h.current().record {
		return nil
	}
	if err := h.Disk.Data.StoreJSON(layout.Listed, r); err != nil {
		return err
	}
	h.update(func(s *snapshot) { s.record = r })
	return nil
}

func (h *Host) reload() settings {
	before := h.current().settings
	now := before.reload(h.Config)
	if now.invalid != nil && fmt.Sprint(before.invalid) != now.invalid.Error() {
		h.Log.Warn("failed to read the cluster section or the join secret; keeping the previous values", "error", now.invalid)
	}
	if now.list != before.list || now.secret.ID() != before.secret.ID() {
		h.Log.Info("read the member list", "members", strings.Join(now.Members, ","), "secret-id", now.secret.ID())
		if exposed(now.SecretFile) {
			h.Log.Warn("the join secret is equivalent to admin access, but its file is open to other users", "hint", hintPrivate(now.SecretFile))
		}
	}
	h.update(func(s *snapshot) { s.settings = now })
	return now
}

// survey queries the given hosts. own is the report from this host's address, if it is among them.
func (h *Host) survey(ctx context.Context, entries []config.ListedMember) (peers []report, own report) {
	reports, _ := membership.Survey(entries, func(e config.ListedMember) (report, error) { return h.ask(ctx, e), nil })
	for _, e := range entries {
		if e.Name == h.Config.Name {
			own = reports[e]
		} else {
			peers = append(peers, reports[e])
		}
	}
	h.update(func(s *snapshot) { s.peers = peers })
	return peers, own
}

func (h *Host) ask(ctx context.Context, e config.ListedMember) report {
	var q request
	if h.Core != nil {
		q.Member, q.Run = h.MemberID(), h.run
	}
	return ask(ctx, h.Env.Authn(), h.current().secret, e, q)
}

// announce publishes why the host waits, and logs the reason if it is new.
func (h *Host) announce(why step) {
	if why == h.current().waits {
		return
	}
	h.update(func(s *snapshot) { s.waits = why })
	if h.changed = h.Env.Now(); why.reason == "" {
		return
	}
	for line := range strings.SplitSeq(why.hint, "\n") { // the log would escape the line breaks
		h.Log.Warn(why.reason, "hint", strings.TrimSpace(line))
	}
	if h.Env.Waiting != nil && !wait.Closed(h.Life.Ready) {
		h.Env.Waiting(why.reason)
	}
}

// pause announces why, and waits for the next round. It returns false if ctx is canceled.
func (h *Host) pause(ctx context.Context, why step) bool {
	if ctx.Err() != nil {
		return false
	}
	if h.announce(why); h.Env.Now().Sub(h.changed) < 3*slowPeriod {
		return wait.For(ctx, fastPeriod)
	}
	return wait.For(ctx, slowPeriod)
}

// failure turns an error that is retried into a reason for waiting.
func failure(what string, err error) step {
	return step{reason: what + ": " + err.Error(), hint: cmp.Or(fault.From(err).Hint, "the member retries automatically")}
}

// Open completes the configuration from the host's entry, and opens the Raft log. In an empty data
// directory, it waits until the host has bootstrapped or joined a cluster.
func (h *Host) Open(ctx context.Context) error {
	drill, err := h.Disk.Data.IsDrill()
	if err != nil {
		return err
	}
	if h.listed = h.Config.Cluster.Listed() && !drill; !h.listed {
		member.DeriveServer(h.Config)
		if err := h.Disk.Data.Remove(layout.Listed); err != nil { // the member may now serve at any stage
			return err
		}
		return joining.Open(ctx, h.Disk, func(ctx context.Context) (*bootstrap.Member, error) { return joining.Create(ctx, h.Creator()) })
	}
	if h.run, err = h.Env.RandomID(); err != nil {
		return err
	}
	h.state.Cluster = h.Config.Cluster
	if _, err := h.Disk.Data.LoadJSON(layout.Listed, &h.state.record); err != nil {
		return err
	}
	err = joining.Open(ctx, h.Disk, h.create)
	if err == nil {
		err = h.identify(ctx)
	}
	if errors.Is(err, errNotListed) { // an existing member always starts
		member.DeriveServer(h.Config)
	} else if err != nil {
		return err
	}
	if h.stage() != stageServing {
		h.formed = make(chan struct{})
	}
	return nil
}

var errNotListed = fault.New(fault.Invalid, "this host has no entry in cluster.members")

// identify gives the member the name and the addresses of its entry.
func (h *Host) identify(ctx context.Context) error {
	s, r := h.reload(), h.current().record
	own, found := member.OwnEntry(ctx, h.Config, s.entries)
	if !found {
		own, _ = s.entry(r.Own.Name)
	}
	if own = cmp.Or(own, r.Own); own.Name == "" {
		return errNotListed.WithHint("no entry is named %s, and there is not exactly one entry with an address of this host. Add this host to the list, or select its entry with --name", h.Config.Name)
	}
	if r.Own.Name == "" && h.Disk.Store != nil {
		id, err := bootstrap.LoadIdentity(h.Disk.Data)
		if err != nil {
			return err
		}
		r.Adopted = id.Serve.Chain[0].VerifyHostname(own.Host) != nil
	}
	member.UseEntry(h.Config, own, r.Adopted)
	return h.store(func(to *record) { to.Own, to.Adopted = own, r.Adopted })
}

func (h *Host) stage() stage {
	if r := h.current().record; r.Cluster == h.ClusterID() {
		return r.Stage
	}
	return stageServing
}

// AwaitFormed waits until the member may serve clients. It returns false if the member stops first.
func (h *Host) AwaitFormed() bool {
	if h.formed == nil {
		return true
	}
	select {
	case <-h.formed:
		return true
	case <-h.Life.Ctx.Done():
		return false
	}
}

// Unblocks reports whether r must be served before a new cluster is complete. A restored cluster
// keeps its removals and revocations, which may keep a listed host out until an admin acts.
func (h *Host) Unblocks(r *http.Request) bool {
	return h.formed != nil && (r.URL.Path == api.ReadmitMember.Path || r.URL.Path == api.RotateJoinSecret.Path)
}

// WhenFormed calls f at once if the member may serve clients, and otherwise as soon as it may.
func (h *Host) WhenFormed(f func()) {
	if h.formed == nil {
		f()
		return
	}
	h.Life.Work.Go(func() {
		if h.AwaitFormed() {
			f()
		}
	})
}

var errDiscarded = fmt.Errorf("the new cluster lost its quorum before it served a client: %w", member.ErrStartAgain)

// ErrLeaving means that the member starts again if Close succeeds.
var ErrLeaving = fmt.Errorf("the member is leaving its cluster: %w", member.ErrStartAgain)

// Ended receives the reason why the member stops, and returns the reason to report. A listed member
// that was removed starts again without its data.
func (h *Host) Ended(err error) error {
	if !h.listed || !errors.Is(err, replica.ErrRemoved) && !errors.Is(err, errDiscarded) {
		return err
	}
	h.leaving = err
	return ErrLeaving
}

// Close sets the member's data aside if Ended has decided so. The log and the state must be closed.
func (h *Host) Close() error {
	if h.leaving == nil {
		return nil
	}
	aside, err := h.Disk.Data.SetAside(h.Env.Now())
	if err != nil {
		return err
	}
	h.Log.Warn("set this member's data aside; the host will ask to join again", "reason", h.leaving, "path", aside,
		"hint", "the copy is not deleted automatically. After a forced recovery, it may contain writes that the cluster has lost")
	if errors.Is(h.leaving, errDiscarded) {
		return h.Disk.Data.Release()
	}
	return nil
}
