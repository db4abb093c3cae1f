package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// No single member knows the health of the whole cluster, so members request reports from each
// other every few seconds and whenever a client requests the status. Each request contains the
// sender's address, which lets members with an outdated member list find a member that has moved.
// The format is described in docs/formats/peer-calls.md.

const (
	reportEvery   = 5 * time.Second
	reportPause   = 200 * time.Millisecond // minimum interval between rounds
	reportTimeout = 2 * time.Second        // a member that takes longer is considered unreachable
	maxReport     = 256 << 10              // maximum size in bytes of a request or response
	maxAddresses  = 16
)

// MethodReport is the peer call that requests a report.
const MethodReport = "node/report"

// introduction is the request for a report. introduction contains the sender's address.
type introduction struct {
	PeerURLs []string `json:"peerURLs"`
}

// memberReport is a member's report about itself. New versions only add fields.
type memberReport struct {
	Version      string                         `json:"version"`
	Level        uint32                         `json:"level"` // highest feature level that its build supports
	Leader       string                         `json:"leader"`
	AppliedIndex uint64                         `json:"appliedIndex"`
	FreeDisk     int64                          `json:"freeDisk"` // -1 if unknown
	TotalDisk    int64                          `json:"totalDisk,omitempty"`
	Reserve      int64                          `json:"reserve"`
	Damage       int64                          `json:"damagedFiles"`
	Repair       *memberRepair                  `json:"repair,omitempty"`    // set while a corrupt state is being repaired
	Disk         *diskReport                    `json:"disk,omitempty"`      // nil in earlier releases
	Condition    *condition                     `json:"condition,omitempty"` // inferred by the receiver for earlier releases
	Certificates []admintypes.StatusCertificate `json:"certificates"`
	Silent       map[string]int64               `json:"silent"`                 // seconds since it last heard from each peer, by ID
	Backups      *backuptypes.Progress          `json:"backups,omitempty"`      // progress of scheduled backups; only on the leader
	RecoveryCode bool                           `json:"recoveryCode,omitempty"` // its keyring has a recovery code
	Audit        *auditReport                   `json:"audit,omitempty"`        // set if the audit log export has problems
	KMSRefusals  []kmskeys.Refusal              `json:"kmsRefusals,omitempty"`  // attempts to decrypt with disabled keys
	Moved        map[string][]string            `json:"moved,omitempty"`        // addresses reported by peers that differ from the member list
	Public       []string                       `json:"public,omitempty"`       // HOST:PORT of its public ports
	Keys         []admintypes.SealProblem       `json:"keys,omitempty"`         // problems with the keys of its data directory
	Advice       []admintypes.StatusNeed        `json:"advice,omitempty"`       // recommendations about files on its host
	Host         *hostReport                    `json:"host,omitempty"`         // nil in earlier releases
	Listed       *deployment.Summary            `json:"listed,omitempty"`       // nil without cluster.members
	Time         time.Time                      `json:"time,omitzero"`          // its clock; zero in earlier releases
	RootKey      *bool                          `json:"rootKey,omitempty"`      // it has the root key; set only while the issuers need it
	Copies       []copyReport                   `json:"copies,omitempty"`       // processes that it has rejected as copies of members
	LeftBehind   []string                       `json:"leftBehind,omitempty"`   // see joining.LeftBehind.Running
	Forced       bool                           `json:"forced,omitempty"`       // see joining.LeftBehind.RecentlyForced
	FewFiles     bool                           `json:"fewFiles,omitempty"`     // it rejects clients for lack of file descriptors

	MostConnections string `json:"mostConnections,omitempty"` // names a caller; see nameCallers
	BackupDirectory string `json:"backupDirectory,omitempty"` // why it does not see the leader's backups

	PrefixRefusals refusedWrites `json:"prefixRefusals,omitzero"` // by the quotas of prefixes
	StoreRefusals  refusedWrites `json:"storeRefusals,omitzero"`  // by the store's quota, without an alarm
}

// contact holds what this member has learned about a peer outside the Raft log.
type contact struct {
	probed  bool
	answers bool          // it responded to the last request
	invalid error         // why its last response could not be decoded
	report  *memberReport // from its last response; nil if that was invalid or its release sends none
	ahead   time.Duration // how far its clock was ahead of this member's in that response

	asked    time.Time // when the last request began
	failing  timer     // of the requests
	link     time.Time // PeerStatus.ActiveSince before the last request
	inferred inferredCondition
}

// stillFails reports whether the last request failed, and no connection has been established since.
func (c contact) stillFails(p replica.PeerStatus) bool {
	return c.probed && !c.answers && (p.ActiveSince.IsZero() || p.ActiveSince.Equal(c.link))
}

// probe describes a report request.
type probe struct {
	peer   replica.PeerStatus
	self   uint64         // this member's ID
	status replica.Status // this member's status before the request
	began  time.Time
	clock  time.Time // this member's clock when the request began
	newest uint64    // highest index that any member had applied
}

// contacts holds the contact of each peer.
type contacts struct {
	mu sync.Mutex // leaf lock
	by map[uint64]contact
}

func (c *contacts) of(id uint64) contact {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.by[id]
}

// record stores the outcome of a report request, and returns it as a contact.
func (c *contacts) record(p probe, answer []byte, err error, now time.Time) contact {
	x := contact{probed: true, asked: p.began, link: p.peer.ActiveSince, answers: err == nil || fault.From(err).Kind == fault.Unsupported} // a release without reports
	if err == nil {
		x.report, x.invalid = decodeReport(answer)
	}
	if x.report != nil && !x.report.Time.IsZero() {
		x.ahead = x.report.Time.Sub(p.clock)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := c.by[p.peer.ID]
	if p.began.Before(previous.asked) { // rounds overlap, and a later request has already ended
		return x
	}
	x.failing = previous.failing
	x.failing.observe(!x.answers, now)
	switch {
	case !x.answers:
		x.report = previous.report // hosts still need the endpoints of an unreachable member
	case x.report != nil && x.report.Condition == nil:
		x.inferred = previous.inferred
		x.report.Condition = x.inferred.observe(p, x.report, now)
	}
	c.by[p.peer.ID] = x
	return x
}

// reports returns the reports of this member and of the reachable peers, by member ID.
func (m *Monitor) reports() map[string]*memberReport {
	reports := map[string]*memberReport{admintypes.HexID(m.MemberID()): m.report()}
	for _, p := range m.Replica.Status().Peers {
		if c := m.contacts.of(p.ID); c.answers && c.report != nil {
			reports[admintypes.HexID(p.ID)] = c.report
		}
	}
	return reports
}

// Run requests reports periodically until the member stops. It assesses the cluster after each
// round.
func (m *Monitor) Run() {
	paceReports(m.Life.Ctx, m.Life.Ready, m.returned, func() {
		m.askAll(m.Life.Ctx)
		var s *admintypes.Status
		if cs, err := m.Core.Status(m.Life.Ctx, member.Self); err == nil {
			s, _ = m.assess(m.Life.Ctx, cs) // alert rules can detect the absence of the metrics
		}
		m.latest.Store(s)
	})
}

// paceReports calls round every reportEvery, or sooner after a signal on returned, until ctx is
// canceled. Until a round has started with the member ready, the interval is only reportPause. The
// shorter interval is used because peers may need this member's address, and an earlier round may
// have missed running members.
func paceReports(ctx context.Context, ready, returned <-chan struct{}, round func()) {
	for {
		var rest time.Duration
		if wait.Closed(ready) {
			rest = reportEvery - reportPause
		}
		round()
		if !wait.For(ctx, reportPause) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-returned:
		case <-time.After(rest):
		}
	}
}

// askAll requests reports from all other members concurrently, and returns when each has responded
// or timed out.
func (m *Monitor) askAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	question, err := json.Marshal(introduction{PeerURLs: m.Addresses.Own()})
	if err != nil {
		m.Log.Error("failed to encode the report request", "error", err)
		return
	}
	var asking sync.WaitGroup
	status := m.Replica.Status()
	answers, newest := make([]*memberReport, len(status.Peers)), m.newestApplied(status)
	for i, p := range status.Peers {
		asking.Go(func() {
			answers[i] = m.ask(ctx, probe{p, m.MemberID(), status, time.Now(), m.Env.Now(), newest}, question)
		})
	}
	asking.Wait()
	if !errors.Is(ctx.Err(), context.Canceled) { // a canceled round says nothing about the peers
		m.disks.compare(status, answers)
	}
}

// ask requests the report of one member. It returns nil if the member did not send a report.
func (m *Monitor) ask(ctx context.Context, p probe, question []byte) *memberReport {
	id := p.peer.ID
	answer, err := m.Replica.Call(ctx, id, MethodReport, question)
	if errors.Is(ctx.Err(), context.Canceled) { // the caller is gone, which says nothing about the peer
		return nil
	}
	took, c := time.Since(p.began), m.contacts.record(p, answer, err, time.Now())
	if !c.answers {
		return nil
	}
	m.metrics.roundTrips.WithLabelValues(strconv.FormatUint(id, 16)).Observe(took.Seconds())
	if c.invalid != nil {
		m.Log.Warn("failed to decode a member's report", "member", admintypes.HexID(id), "error", c.invalid)
	} else if c.report != nil {
		m.learn(c.report.Moved)
	}
	return c.report
}

// learn stores the peer addresses that another member has reported. Two members that have both
// moved can find each other only through a third member.
func (m *Monitor) learn(moved map[string][]string) {
	for _, p := range m.Replica.Status().Peers {
		urls := moved[admintypes.HexID(p.ID)]
		if len(urls) > 0 && len(urls) <= maxAddresses && !m.contacts.of(p.ID).answers { // a reachable member reports its own address
			m.Addresses.SetReported(p.ID, urls)
		}
	}
}

var errReport = errors.New("invalid member report")

// decodeReport decodes a member's report.
func decodeReport(data []byte) (*memberReport, error) {
	r := new(memberReport)
	if len(data) > maxReport {
		return nil, errReport
	}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("%w: %w", errReport, err)
	}
	// The status prints these strings, and without TLS any host could send a report, so only plain
	// words are accepted.
	if !isWord(strings.ReplaceAll(r.Version, ".", "")) {
		return nil, errReport
	}
	for _, c := range r.Certificates {
		if !isWord(c.Side) || !isWord(c.Use) {
			return nil, errReport
		}
	}
	r.Public = validEndpoints(r.Public)
	return r, nil
}

// validEndpoints returns the valid HOST:PORT values among the first maxAddresses addresses. The
// endpoints are sent to client hosts together with issued certificates.
func validEndpoints(addresses []string) []string {
	return slices.DeleteFunc(addresses[:min(len(addresses), maxAddresses)], func(p string) bool {
		host, port, err := net.SplitHostPort(p)
		return err != nil || !certs.ValidHost(host) && net.ParseIP(host) == nil || !isWord(port)
	})
}

func isWord(s string) bool {
	return len(s) <= 32 && !strings.ContainsFunc(s, func(r rune) bool {
		return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-'
	})
}

// decodeIntroduction decodes a report request and returns the sender's addresses.
func decodeIntroduction(data []byte) ([]string, error) {
	var i introduction
	if len(data) > maxReport {
		return nil, errReport
	}
	if err := json.Unmarshal(data, &i); err != nil || len(i.PeerURLs) > maxAddresses {
		return nil, errReport
	}
	for _, u := range i.PeerURLs {
		if _, err := config.ParseURLs(u); err != nil {
			return nil, errReport
		}
	}
	return i.PeerURLs, nil
}

// serve handles a report request from another member.
func (m *Monitor) serve(ctx context.Context, from policy.Principal, question []byte) ([]byte, error) {
	if from.Kind() != policy.Member {
		return nil, state.ErrPermissionDenied
	}
	urls, err := decodeIntroduction(question)
	if err != nil {
		return nil, fault.New(fault.Invalid, "invalid report request")
	}
	m.Addresses.SetReported(replica.Caller(ctx), urls)
	if !m.contacts.of(replica.Caller(ctx)).answers {
		wait.Signal(m.returned)
	}
	return json.Marshal(m.report())
}

// BackupProgress returns the progress of scheduled backups as last reported by the leader, or nil.
func (m *Monitor) BackupProgress() *backuptypes.Progress {
	for _, p := range m.Replica.Status().Peers {
		if c := m.contacts.of(p.ID); c.answers && c.report != nil && c.report.Backups != nil {
			return c.report.Backups
		}
	}
	return nil
}
