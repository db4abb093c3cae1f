package joining

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	// importedIndex is the lowest log index of an imported state. It is not 1, because a member
	// that bootstraps an empty state from etcd's flags can get the same IDs, and Raft would assume
	// that both members have the same data at index 1.
	importedIndex = 2
)

// EtcdDir executes the action that package bootstrap chooses for the data directory of `holdfast
// etcd`.
type EtcdDir struct {
	*member.Disk
	Life    *member.Lifetime
	Binder  listeners.Binder
	Peer    *authn.Identity // nil without TLS
	Creator *bootstrap.Creator
	stored  atomic.Pointer[bootstrap.EtcdRecord] // the version on disk

	retiredOnce sync.Once
	retiredDirs *datadir.Retired // see retired
}

// open opens the member's log like Disk.Open, but first imports etcd's data or sets previous data
// aside if necessary.
func (e *EtcdDir) open(ctx context.Context, create func(context.Context) (*bootstrap.Member, error)) error {
	f, err := e.find(ctx)
	if err != nil {
		return err
	}
	action, err := f.Decide()
	if err != nil {
		return err
	}
	unenforced := refuseUnenforced(e.Config.TLS.Unenforced)
	if unenforced != nil && (f.Member == nil || action == bootstrap.Import || action == bootstrap.Rejoin) {
		return unenforced
	}
	var record bootstrap.EtcdRecord
	if f.Record != nil && f.Member != nil {
		record = bootstrap.EtcdRecord{Origin: f.Record.Origin, LogDir: f.Record.LogDir, Peers: f.Record.Peers, Rivals: f.Record.Rivals, Suspended: f.Record.Suspended}
	}
	switch action {
	case bootstrap.Import:
		return e.importFiles(ctx, f)
	case bootstrap.Retire:
		err = e.Data.RetireEtcd(record.LogDir, e.Env.Now())
	case bootstrap.Rejoin:
		var joined *bootstrap.Member
		if joined, err = create(ctx); err == nil {
			err = e.setAside("this member was added again after it had been removed from its cluster")
		}
		create = func(context.Context) (*bootstrap.Member, error) { return joined, nil }
		record.Origin, record.Rivals, record.Suspended = nil, nil, nil
	case bootstrap.Open, bootstrap.Tolerate:
		if f.Member != nil {
			err = e.checkRecordedSplitBrain(admintypes.HexID(f.Member.Cluster))
		}
	}
	if err != nil {
		return err
	}
	if f.Files != nil && action != bootstrap.Retire {
		record.Tolerated = f.Files.Fingerprint
		need := ignoredEtcdFiles(f.Files.Path)
		e.Env.Log.Warn(need.What, "hint", need.Remedy)
	}
	if err := e.Open(ctx, create); err != nil {
		return err
	}
	if unenforced != nil && e.Store.Last().Index <= 1 { // created, for example by a restore, but has never served
		return unenforced
	}
	if action != bootstrap.Rejoin { // the stored record was set aside
		e.stored.Store(f.Record)
	}
	return e.keep(record)
}

// refuseUnenforced returns the error for a new member that has any of the given settings. An
// existing member only reports them, so that an upgrade causes no outage.
func refuseUnenforced(settings []string) error {
	if len(settings) == 0 {
		return nil
	}
	return fault.New(fault.Invalid, "a removed security setting would leave this new member open to everyone").
		WithHint("%s. If the setting belongs to another program, remove it from this member's environment", strings.Join(settings, "; "))
}

// find gathers the facts that package bootstrap needs to choose an action.
func (e *EtcdDir) find(ctx context.Context) (f *bootstrap.Findings, err error) {
	c, data := e.Config, e.Data
	f = &bootstrap.Findings{Dir: data.Root(), Existing: c.Bootstrap.State == "existing", PeerURLs: c.Advertise.Peer.Strings()}
	if f.Files, err = data.EtcdFiles(); err != nil {
		return nil, err
	}
	record, info := new(bootstrap.EtcdRecord), &bootstrap.Info{}
	hasRecord, err := data.LoadJSON(layout.EtcdImport, record)
	if err != nil {
		return nil, err
	}
	hasInfo, err := data.LoadJSON(layout.Member, info)
	if err != nil {
		return nil, fmt.Errorf("member identity file: %w", err)
	}
	if hasRecord {
		f.Record = record
	}
	if !hasInfo && record.Importing != "" { // crashed before writing the identity file
		info.Mode = config.ModeEtcd
	}
	if !data.Fresh() || hasInfo {
		f.Member = info
	}
	f.Opened, f.Wrote = data.LastRun()
	var restored []state.Member
	if f.Member != nil && f.Files != nil && f.Files.Fingerprint != record.Tolerated {
		if db, m, err := etcdimport.OpenMember(f.Files.Path, e.logDir(f.Files)); err == nil { // on error, it is not etcdutl's output
			f.Restored, restored = m.Restored, m.Members
			if err := db.Close(); err != nil {
				return nil, err
			}
		}
	}
	e.Creator.AskPeers(ctx, f, restored)
	return f, ctx.Err() // if the start was canceled, the peers were not queried
}

// logDir returns --wal-dir, unless the snapshot was restored without that flag.
func (e *EtcdDir) logDir(files *datadir.EtcdFiles) string {
	dir, inside := e.Config.Bootstrap.WALDir, filepath.Join(files.Path, "wal")
	if dir == "" || !etcdimport.HasLog(dir) && etcdimport.HasLog(inside) {
		return inside
	}
	if abs, err := filepath.Abs(dir); err == nil {
		return abs
	}
	return dir
}

// keep stores the record if it has changed.
func (e *EtcdDir) keep(r bootstrap.EtcdRecord) error {
	if old := e.stored.Load(); old != nil && reflect.DeepEqual(*old, r) {
		return nil
	}
	if err := e.Data.StoreJSON(layout.EtcdImport, r); err != nil {
		return err
	}
	e.stored.Store(&r)
	return nil
}

func (e *EtcdDir) setAside(why string) error {
	aside, err := e.Data.SetAside(e.Env.Now())
	if err == nil {
		e.Env.Log.Warn("moved the previous data aside: "+why, "path", aside, "hint", "delete it when you no longer need it")
	}
	return err
}

// importFiles creates the member from etcd's files. Neither those files nor Holdfast's previous
// data are modified until the members agree.
func (e *EtcdDir) importFiles(ctx context.Context, f *bootstrap.Findings) (err error) {
	if f.Member == nil {
		if err := e.Data.Reserve(); err != nil {
			return err
		}
	}
	db, m, err := etcdimport.OpenMember(f.Files.Path, e.logDir(f.Files))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }() // its lock keeps etcd from starting until the files are renamed
	offer := peerapi.Offer{
		Cluster: m.Cluster, Member: m.ID, Members: m.Members, Restored: m.Restored, Corrupt: m.Corrupt,
		Applied: m.Applied, Unapplied: m.Unapplied, Term: m.Term, Last: m.Last, Commit: m.Commit, Level: state.LargeValueLevel,
	}
	previous := bootstrap.Previous{Voters: m.Voters}
	if f.Record != nil {
		previous.Peers = slices.Concat(f.Record.Peers, f.Record.Rivals)
	}
	if f.Member != nil {
		offer.Former = f.Member.Cluster
	}
	if err := e.complete(ctx, &offer, db, f.Files.Path); err != nil {
		return err
	}
	schedule, err := db.BackupSchedule()
	if err != nil {
		return err
	}
	record := bootstrap.EtcdRecord{Importing: f.Files.Fingerprint, LogDir: m.LogDir, Suspended: backup.ImportedSuspension(schedule, e.Env.Now())}
	snapshot := fmt.Sprint(f.Files.Fingerprint, "/", f.Files.Made.UnixNano()) // a repeated restore is a new decision
	if offer.Alone && offer.Restored {
		if err := e.checkRecordedSplitBrain(snapshot); err != nil {
			return err
		}
		stored, err := db.KubeadmPeers(e.Config.Advertise.Peer.Strings())
		if err != nil {
			return err
		}
		previous.Peers = slices.Concat(previous.Peers, stored)
		record.Rivals = previous.Peers
	}
	peers, waiting := &member.Peers{Life: e.Life}, &peerapi.Waiting{Offer: offer}
	if err := peers.BindForOffer(ctx, e.Binder, e.Config, e.Peer, waiting.Handler(e.Env.Log)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, peers.Close()) }()
	origin, err := e.Creator.AwaitAgreement(ctx, waiting, previous)
	if err != nil {
		return e.rememberSplitBrain(snapshot, err)
	}
	origin.Replaced, origin.Time, record.Origin = offer.Former, e.Env.Now().UTC(), origin
	waiting.Chosen.Store(origin)
	defer e.announce(ctx, origin)()
	if origin.Term == 0 && !offer.Restored {
		e.Env.Log.Warn("the Raft term and index start again, because another member runs an earlier Holdfast release", "hint", "restart clients that compare terms, such as Patroni")
	}
	if f.Member != nil {
		if err := e.setAside("a snapshot was restored into the data directory"); err != nil {
			return err
		}
		if record.Suspended == nil { // the snapshot may predate the schedule, or come from an earlier release
			e.Env.Log.Warn("the restored cluster has no backup schedule, and the snapshot records none",
				"hint", "if the previous cluster had a schedule, run `holdfast backup recovery create` and `holdfast backup schedule TO` again")
		}
	}
	if err := e.keep(record); err != nil {
		return err
	}
	if err := e.create(ctx, origin, bootstrap.Imported(origin, &offer), db, f.Files.Path); err != nil {
		return err
	}
	if err := e.Data.RetireEtcd(m.LogDir, e.Env.Now()); err != nil {
		return err
	}
	for _, need := range e.plaintextAdvice() {
		e.Env.Log.Warn(need.What, "hint", need.Remedy)
	}
	record.Importing = ""
	return e.keep(record)
}

// complete reads the whole database, adds its revision and digest to the offer, and fits the offer to
// the flags. A snapshot that is restored for one member needs no digest, because no peer compares it.
func (e *EtcdDir) complete(ctx context.Context, o *peerapi.Offer, db *etcdimport.Database, path string) (err error) {
	defer wait.Meanwhile(ctx, wait.ProgressPeriod, func() { e.Env.Log.Info("still checking etcd's data", "path", path) })()
	if o.Restored && len(o.Members) == 1 {
		o.Revision, err = db.Check()
	} else {
		o.Digest, o.Revision, err = db.Digest()
	}
	if err != nil {
		return err
	}
	e.Env.Log.Info("found etcd's data", "path", path, "restored-snapshot", o.Restored, "applied-index", o.Applied, "revision", o.Revision, "members", len(o.Members))
	if err = e.Creator.Fit(ctx, o); err == nil && o.Digest == "" && !o.Alone { // the flags list more members
		o.Digest, _, err = db.Digest()
	}
	return err
}

// announce tells the other members about a restored cluster until stop is called. Once the member
// runs, NotePeers takes over.
func (e *EtcdDir) announce(ctx context.Context, origin *peerapi.Origin) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for again := true; again; again = wait.For(ctx, member.SlowPeriod) {
			e.Creator.Expect(ctx, origin, func(uint64) bool { return true })
		}
	})
	return func() { cancel(); running.Wait() }
}

// create creates the Raft log and state of the imported member.
func (e *EtcdDir) create(ctx context.Context, origin *peerapi.Origin, f *bootstrap.Member, db *etcdimport.Database, source string) (err error) {
	index, term := max(origin.Index, importedIndex), max(origin.Term, 1)
	var loaded atomic.Int64
	defer wait.Meanwhile(ctx, wait.ProgressPeriod, func() { e.Env.Log.Info("still importing etcd's data", "imported-bytes", loaded.Load()) })()
	fill := func(engine *storage.Engine) error {
		if err := state.Bootstrap(engine, f.Cluster, f.Members, f.Level, false); err != nil {
			return err
		}
		if len(f.Voters) == 0 {
			e.Env.Log.Info("the cluster starts from another member's data, which the leader will send to this member", "cluster", admintypes.HexID(f.Cluster))
			return nil
		}
		r, err := db.Load(ctx, engine, func(n int64) { loaded.Add(n) })
		if err != nil {
			return err
		}
		e.Env.Log.Info("imported etcd's data", "cluster", admintypes.HexID(f.Cluster), "revision", r.Revision, "keys", r.Keys, "leases", r.Leases, "users", r.Users, "roles", r.Roles, "feature-level", f.Level)
		return state.StartAt(engine, index, term)
	}
	boot := replica.Bootstrap{Cluster: f.Cluster, Member: f.Member, Voters: f.Voters, Index: index, Term: term}
	if e.Store, err = replica.Create(e.StoreOptions(), boot, func(dir string) error { return e.FillState(dir, fill) }); err != nil {
		return err
	}
	if err := e.KeepInfo(); err != nil {
		return err
	}
	return e.RecordOrigin(audit.Event{Action: "import", Subject: source})
}

// NotePeers stores the addresses of the other members, so that a restore can ask whether they still
// have a quorum even if this member's state is unreadable. It also announces a restored cluster to
// the members that have not started yet, and stops a member that turns out to be a second cluster.
func (e *EtcdDir) NotePeers(s replica.State) {
	if s.Applied == 0 { // without a state, the member list may be incomplete
		return
	}
	record := *e.stored.Load()
	record.Peers = nil
	for _, m := range s.Members {
		if m.ID != e.MemberID() {
			record.Peers = append(record.Peers, m.URLs...)
		}
	}
	if len(s.Members) > 1 {
		record.Rivals = nil
	} else if len(record.Rivals) > 0 {
		if err := e.Creator.CheckSplitBrain(e.Life.Ctx, record.Origin, record.Rivals); err != nil {
			e.Life.Fail(e.rememberSplitBrain(admintypes.HexID(e.ClusterID()), err))
			return
		}
	}
	if err := e.keep(record); err != nil {
		e.Env.Log.Debug("failed to store the addresses of the other members", "error", err)
	}
	e.Creator.Expect(e.Life.Ctx, record.Origin, func(id uint64) bool {
		return slices.ContainsFunc(s.Members, func(m replica.Peer) bool { return m.ID == id && m.Directory == 0 })
	})
}

// ImportedSchedule returns the backup schedule in the snapshot that this member has imported, or nil.
func (e *EtcdDir) ImportedSchedule() *backup.Suspension { return e.stored.Load().Suspended }

// Advice returns recommendations about etcd's files in the data directory.
func (e *EtcdDir) Advice() (advice []admintypes.StatusNeed) {
	advice = e.plaintextAdvice()
	if files, _ := e.Data.EtcdFiles(); files != nil { // read errors are reported at startup
		advice = append(advice, ignoredEtcdFiles(files.Path))
	}
	return advice
}

func ignoredEtcdFiles(path string) admintypes.StatusNeed {
	return admintypes.Need(problem.EtcdFilesIgnored,
		"the data directory contains etcd's member/ directory, whose data is not being served",
		"move "+path+" out of the data directory. To serve its data instead, stop all members and move everything else out of the data directory "+
			"(docs/guides/migrating-from-etcd.md)")
}

// WarnIfAlone logs a warning if the cluster has a single member although --initial-cluster lists
// several.
func (e *EtcdDir) WarnIfAlone(s replica.State) {
	b := e.Config.Bootstrap
	peers, _ := config.ParseInitialCluster(b.InitialCluster) // empty when discovery is used
	if len(peers) > 1 && len(s.Members) == 1 && s.Applied > 0 && !b.ForceNewCluster {
		e.Env.Log.Warn("this member is running as a single-member cluster, without the other members listed in --initial-cluster", "initial-cluster", b.InitialCluster,
			"hint", "the flag only applies to an empty data directory. If the others belong to this cluster, add each with `etcdctl member add` and start it empty; otherwise remove them from the flag")
	}
}
