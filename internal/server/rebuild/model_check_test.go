package rebuild

import (
	"cmp"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// point is a state that `backup list` offers.
type point struct {
	history backuptypes.History
	at      time.Time // zero for the newest state of the history
	writers []*instance
}

func (p point) String() string {
	return fmt.Sprintf("history %s of %s at %s", p.history, p.writers, backupplan.Moment(p.at))
}

func (f *family) plan() *backupplan.Plan {
	plan, err := backupplan.Read(f.t.Context(), f.bucket, "")
	f.check(err)
	return plan
}

func (f *family) pointOf(h backuptypes.History) point {
	return point{history: h, writers: slices.DeleteFunc(slices.Clone(f.instances), func(n *instance) bool { return !n.wrote(h) })}
}

// points returns a point of each history: its newest state, an end of a listed range, or a time
// around a write.
func (f *family) points() (points []point) {
	listing, err := backupplan.List(f.t.Context(), f.bucket, bucketURL, f.now)
	f.check(err)
	for _, c := range listing.Clusters {
		for _, h := range c.Histories {
			if len(h.Ranges) == 0 {
				continue
			}
			p, r := f.pointOf(h.ID), pick(f, h.Ranges)
			times := []time.Time{r.From, r.Until}
			for _, w := range pick(f, p.writers).timeline {
				if w.at.After(r.From) && !w.at.After(r.Until) {
					times = append(times, w.at, w.at.Add(-time.Millisecond))
				}
			}
			if len(h.Gaps) > 0 || f.IntN(2) == 0 {
				p.at = pick(f, times)
			}
			points = append(points, p)
		}
	}
	return points
}

// restore restores p into e, and checks the data and the report.
func (f *family) restore(e *storage.Engine, p point, codes []seal.Secret) (r *Restored, data string) {
	var notes string
	from, err := restore.Find(f.t.Context(), restore.Options{
		From: bucketURL, Store: f.bucket, History: &p.history, Time: p.at, Keys: backupfile.Keys{Code: &codes[0], MoreCodes: codes[1:]},
		Now: func() time.Time { return f.now }, Note: func(text string) { notes += text + "\n" },
	})
	if r = new(Restored); err == nil {
		err = f.builder().load(f.t.Context(), e, from, r, &RestoreOptions{})
	}
	if err != nil {
		f.fail("restore fails: %s: %s; want every listed time to be restorable", p, backupplan.Reason(err))
	}
	m, err := state.Open(e, state.Options{})
	f.check(err)
	defer func() { f.check(m.Close()) }()
	page, err := m.Space(mvcc.SpaceEtcd).Read(e, mvcc.Query{Span: storage.KeySpan([]byte("data"))})
	if f.check(err); len(page.KVs) > 0 {
		data = string(page.KVs[0].Value)
	}
	f.checkData(p, r, data)
	report := fmt.Sprintf("known until %s, unread clusters %x, unreadable %v, uncertain %v, undone %v\n%s", r.RevocationsUntil, r.Unread, r.Unreadable, r.Carried.Uncertain, r.Carried.Undone, notes)
	for _, c := range f.given {
		endings := slices.DeleteFunc(slices.Clone(f.endings), func(e ending) bool { return e.credential != c })
		named := func(e ending) bool { return f.names(r, notes, e) || f.beyondKnowledge(p, e) }
		own := func(e ending) bool {
			return f.complete && !f.wrongClock && e.direct && len(p.writers) == 1 && e.on == p.writers[0] && e.history == p.history
		}
		switch {
		case len(endings) == 0 || !c.kind.works(m, c):
		case slices.ContainsFunc(endings, own):
			f.fail("own revocation is undone: %s works after a restore of %s; want it to be refused. The report: %s", c, p, report)
		case !slices.ContainsFunc(endings, named):
			f.fail("ended credential works: %s, after a restore of %s; want it to be refused or named in the report: %s", c, p, report)
		}
	}
	doubts := len(r.Unread) + len(r.Unreadable) + len(r.Carried.Uncertain)
	if f.isPlain(p.writers[0]) && (doubts > 0 || slices.ContainsFunc(r.Carried.Undone, carryover.Undone.IsConflict)) {
		f.fail("needless doubt: a restore of %s reports %s; want nothing uncertain in a complete, linear history", p, report)
	}
	return r, data
}

// isPlain reports whether the history is linear, and is complete from the restored instance on.
func (f *family) isPlain(restored *instance) bool {
	for _, n := range f.instances {
		if n.born > restored.born && f.bucket.files[n.files[0].String()] == nil { // it has expired
			return false
		}
	}
	return f.linear && f.complete && !f.wrongClock && !f.repeated && !restored.abandoned
}

// checkData checks that a restore has the data of its time. With a wrong clock, any state that the
// cluster had is correct.
func (f *family) checkData(p point, r *Restored, got string) {
	var want []string
	for _, n := range p.writers {
		at := p.at
		for _, file := range n.files {
			if p.at.IsZero() && file.History == p.history && f.bucket.files[file.String()] != nil {
				at = file.Time
			}
		}
		if want = append(want, n.dataAt(at)); f.wrongClock {
			want = append(want, "")
			for _, w := range n.timeline {
				want = append(want, w.data)
			}
		}
	}
	if !slices.Contains(want, got) {
		f.fail("wrong data: a restore of %s has %q as of %s, want one of %q", p, got, r.Moment(), want)
	}
}

// names reports whether the report of a restore names an ending, its interval or its cluster.
func (f *family) names(r *Restored, notes string, e ending) bool {
	for _, t := range r.Carried.Uncertain {
		if slices.ContainsFunc(t.Names, func(name string) bool { return strings.Contains(name, e.name) }) {
			return true
		}
	}
	for _, i := range r.Unreadable {
		if !i.Covered && (f.wrongClock || !e.at.Before(i.From) && !e.at.After(i.Until)) {
			return true
		}
	}
	_, competing, _ := strings.Cut(notes, "competing histories are included")
	competing, _, _ = strings.Cut(competing, "\n")
	return e.at.After(r.RevocationsUntil) || f.wrongClock && !e.backedUp() || slices.Contains(r.Unread, e.on.cluster) ||
		slices.ContainsFunc(r.Carried.Undone, func(u carryover.Undone) bool { return u.IsConflict() && u.Name == e.name }) ||
		slices.ContainsFunc(e.on.files, func(file backupfile.Name) bool { return strings.Contains(competing, file.History.String()) })
}

// beyondKnowledge reports whether e is on a cluster that does not descend from the restored cluster,
// and that the files cannot tell from a predecessor which had stopped. That is the case after
// retention, or with a wrong clock.
func (f *family) beyondKnowledge(p point, e ending) bool {
	restored := p.writers[0].cluster
	for n := e.on; n != nil; n = n.parent {
		if n.cluster == restored {
			return false
		}
	}
	first := f.instances[slices.IndexFunc(f.instances, func(n *instance) bool { return n.cluster == restored })]
	return e.order > first.born && (f.wrongClock || e.at.Before(f.plan().Cluster(restored).Histories[0].Files[0].Time))
}

func (f *family) restoreAndDiscard(p point, codes []seal.Secret) {
	e, err := storage.OpenInMemory(storage.Options{Split: mvcc.Split, Logger: slog.New(slog.DiscardHandler)})
	f.check(err)
	defer func() { f.check(e.Close()) }()
	f.restore(e, p, codes)
}

func (f *family) checkAnyPoint() {
	if points := f.points(); len(points) > 0 {
		p := pick(f, points)
		f.restoreAndDiscard(p, f.listedCodes(p))
	}
}

// listedCodes returns only the recovery codes that the listing names for p, as the console does.
func (f *family) listedCodes(p point) []seal.Secret {
	listing, err := backupplan.List(f.t.Context(), f.bucket, bucketURL, f.now)
	f.check(err)
	var ids []string
	for _, period := range listing.Periods() {
		if period.History == p.history {
			ids = append(ids, listing.Codes(period, cmp.Or(p.at, period.Until))...)
		}
	}
	return slices.DeleteFunc(slices.Clone(f.codes), func(code seal.Secret) bool {
		kek, err := seal.RecoveryKEK(code)
		f.check(err)
		return !slices.Contains(ids, kek.ID())
	})
}

// checkSuperseded checks that the current recovery code restores the cluster that an admin has chosen.
func (f *family) checkSuperseded() {
	if f.chosen == nil || !f.complete || f.wrongClock {
		return
	}
	own := backupplan.Relate(f.plan(), nil).Of(f.chosen.cluster)
	i := slices.IndexFunc(f.codes, func(code seal.Secret) bool {
		kek, err := seal.RecoveryKEK(code)
		return err == nil && kek.ID() == own.Header.Code
	})
	f.tell("only the current code of %s is at hand", f.chosen)
	f.restoreAndDiscard(f.pointOf(own.Files.Newest().ID), f.codes[i:i+1])
}

// checkChoice checks what verify and restore choose if the admin names no cluster.
func (f *family) checkChoice() {
	if !f.complete || f.wrongClock {
		return
	}
	inUse := slices.DeleteFunc(slices.Clone(f.instances), func(n *instance) bool { return n.abandoned || n.superseded })
	last, failovers := inUse[len(inUse)-1], true
	for i, n := range inUse[1:] {
		failovers = failovers && n.failedOver && n.parent.cluster == inUse[i].cluster
	}
	plan := f.plan()
	for _, rehearsal := range []bool{true, false} {
		c, _, err := backupplan.Relate(plan, nil).Select(backupplan.Target{Rehearsal: rehearsal}, f.now)
		competes := slices.ContainsFunc(f.writable(), func(n *instance) bool { return n.cluster != f.writable()[0].cluster })
		switch must := (f.linear || f.chosen == last) && (rehearsal || failovers); {
		case err != nil && must:
			f.fail("needless choice (rehearsal: %t): %s; want %s to be chosen", rehearsal, backupplan.Reason(err), last)
		case err == nil && (competes || f.linear && !must):
			f.fail("unaided choice (rehearsal: %t) of the cluster %016x; want the admin to choose", rehearsal, c.ID)
		case err == nil && must && c.ID != last.cluster:
			f.fail("wrong choice (rehearsal: %t) of the cluster %016x; want %s", rehearsal, c.ID, last)
		}
	}
}

func (f *family) intent() (Intent, error) {
	return choose(config.Cluster{Restore: f.request}, backupplan.Relate(f.plan(), nil), f.key.Code, "")
}

func (f *family) setRequest(p point) {
	if f.request.History, f.request.At = p.history.String(), ""; !p.at.IsZero() {
		f.request.At = backupplan.Moment(p.at)
	}
}

// requestInFile chooses p in the configuration of listed members, and follows their hint.
func (f *family) requestInFile(p point) {
	if f.key == nil {
		return
	}
	f.setRequest(p)
	intent, err := f.intent()
	if err != nil {
		if line := regexp.MustCompile(`replaces: '(\w+)'`).FindStringSubmatch(backupplan.Reason(err)); line != nil {
			f.request.Replaces = line[1]
			intent, err = f.intent()
		}
	}
	if err != nil || intent.History != p.history {
		f.fail("request is ignored: %+v gives %s, %v; want a restore of %s", f.request, intent, err, p)
	}
	f.tell("the file says %+v", f.request)
}

// checkRequestIsInert checks that a request which was left in place restores no earlier state.
func (f *family) checkRequestIsInert() {
	if f.request.History == "" || !f.complete { // the files of the restored cluster may all be lost
		return
	}
	newest := backupplan.Relate(f.plan(), nil).Latest(f.key.Code).Files.Newest().ID
	if intent, err := f.intent(); err == nil && (intent.History != newest || f.request.At != "") {
		f.fail("request is repeated: %+v gives %s; want the members to wait", f.request, intent)
	}
}
