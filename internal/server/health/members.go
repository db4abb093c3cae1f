package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file turns the members' reports into information for operators: which members are
// unreachable, how many more failures the cluster can tolerate, and what to do.

// assessMembers fills in the fields that depend on the members' reports. It lists the most severe
// problems first.
func (a *assessment) assessMembers() {
	for i := range a.Members {
		m := &a.Members[i]
		if r := a.reports[m.ID]; r != nil {
			describeMember(m, r)
		}
		if !m.Answers {
			m.LastHeard = lastHeard(m.ID, a.reports, a.now)
		}
		what, _ := a.impairment(*m)
		m.Behind = what != "" && (m.Answers || a.witness(m.ID) != "")
	}
	a.Quorum, a.CutOff = a.quorum(), cutOff(a.Status)
	a.Needs, a.Advice, a.AlarmDetails = []admintypes.StatusNeed{}, recoveryAdvice(a.Status, a.reports), []admintypes.StatusAlarm{}
	a.assessQuorum()
	leads := len(a.Needs) == 0 // without a leader, every member is behind
	a.assessUnreachable()
	a.assessLinks()
	if leads {
		a.assessImpaired()
	}
	a.assessAlarms()
	a.assessSpace()
	for _, m := range a.Members {
		if r := a.reports[m.ID]; r != nil {
			a.assessReport(m.ID, r)
		} else if a.invalid[m.ID] {
			a.Report(problem.MemberSilent, a.NameOf(m.ID)+" sent an invalid report, so its health is unknown", "run `holdfast status` against that member, and "+checkLog)
		}
	}
}

// describeMember fills in the fields that come from the member's own report.
func describeMember(m *admintypes.StatusMember, r *memberReport) {
	m.Version, m.AppliedIndex, m.Repairs = r.Version, r.AppliedIndex, r.Repair != nil
	if r.FreeDisk >= 0 {
		m.Disk = &admintypes.StatusDisk{Free: r.FreeDisk, Total: r.TotalDisk, Reserve: r.Reserve}
	}
	if len(r.Certificates) > 0 {
		m.Certificate = new(slices.MinFunc(r.Certificates, func(a, b admintypes.StatusCertificate) int { return a.NotAfter.Compare(b.NotAfter) }))
	}
}

// recoveryAdvice recommends creating a recovery code unless a member already has a recovery code.
// One code is enough, because every member's data directory contains all the data.
func recoveryAdvice(s *admintypes.Status, reports map[string]*memberReport) []admintypes.StatusNeed {
	for _, r := range reports {
		if r.RecoveryCode {
			return []admintypes.StatusNeed{}
		}
	}
	what, remedy := "this member has no recovery code: if its key encryption key (KEK) is lost, all data is lost", "run `holdfast seal recovery create` and store the code in a safe place"
	if len(s.Members) > 1 {
		what = "no member has a recovery code: if the members' key encryption keys (KEKs) are lost, all data is lost"
	}
	if s.Mode != string(config.ModeServer) {
		remedy = "stop a member, run `holdfast seal recovery create --data-dir DIR` and store the code in a safe place"
	}
	return []admintypes.StatusNeed{admintypes.Need(problem.NoRecoveryCode, what, remedy)}
}

// lastHeard returns the last time that any member heard from the member with the given ID.
func lastHeard(id string, reports map[string]*memberReport, now time.Time) *time.Time {
	var newest *time.Time
	for _, r := range reports {
		if ago, ok := r.Silent[id]; ok && ago >= 0 { // negative after the clock was set back
			if at := now.Add(-time.Duration(ago) * time.Second).Truncate(time.Second); newest == nil || at.After(*newest) {
				newest = &at
			}
		}
	}
	return newest
}

// seen reports whether any reachable member has heard from the member with the given ID.
func (a *assessment) seen(id string) bool {
	for _, r := range a.reports {
		if _, ok := r.Silent[id]; ok {
			return true
		}
	}
	return false
}

// quorum counts the voting members and computes how many more failures the cluster tolerates.
func (a *assessment) quorum() admintypes.StatusQuorum {
	var q admintypes.StatusQuorum
	for _, m := range a.Members {
		if !m.Learner {
			q.Voters++
			if m.Answers {
				q.Answer++
			}
		}
	}
	q.Needed = q.Voters/2 + 1
	q.CanLose, a.stalled = a.tolerance(q.Needed)
	switch {
	case q.CanLose < 0 && q.Answer >= q.Needed:
		q.Text = fmt.Sprintf("no quorum: no %d voting members are connected to each other, so the cluster cannot accept writes", q.Needed)
	case q.CanLose < 0:
		q.Text = fmt.Sprintf("no quorum: %s and %d are required, so the cluster cannot accept writes", answering(q), q.Needed)
	case a.stalled && q.Voters == 1:
		q.Text = "the only voting member is not keeping up, so writes may have stopped"
	case a.stalled:
		q.Text = fmt.Sprintf("fewer than %d connected voting members are keeping up, so writes may have stopped", q.Needed)
	case q.Voters == 1:
		q.Text = "a single-member cluster tolerates no failure"
	case q.CanLose == 0:
		q.Text = "one more failure will stop writes"
	case q.CanLose == 1:
		q.Text = "the cluster tolerates one more failure"
	default:
		q.Text = fmt.Sprintf("the cluster tolerates %d more failures", q.CanLose)
	}
	return q
}

func answering(q admintypes.StatusQuorum) string {
	if q.Answer == 1 {
		return fmt.Sprintf("1 of %d voting members is reachable", q.Voters)
	}
	return fmt.Sprintf("%d of %d voting members are reachable", q.Answer, q.Voters)
}

// cutOff reports whether the cluster has other members and all of them are unreachable.
func cutOff(s *admintypes.Status) bool {
	return len(s.Members) > 1 && !slices.ContainsFunc(s.Members, func(m admintypes.StatusMember) bool { return m.Answers && m.ID != s.Member })
}

// assessAlarms determines the cause and remedy of each alarm, using the members' disk reports.
func (a *assessment) assessAlarms() {
	for _, alarm := range a.own.Alarms {
		id := admintypes.HexID(alarm.Member)
		x, p := admintypes.StatusAlarm{Member: id}, problem.DataDiffers
		switch alarm.Kind {
		case state.AlarmNoSpace:
			x.Alarm, p = "NOSPACE", problem.NoSpace
			x.Cause, x.Remedy = a.noSpace(id, a.own.AlarmCauses[alarm.Member])
		case state.AlarmCorrupt:
			x.Alarm = "CORRUPT"
			x.Cause = "the data on " + a.NameOf(id) + " differs from the data on the other members"
			x.Remedy = fill(a.remedies.differs, admintypes.StatusMember{ID: id})
		default:
			x.Alarm, x.Cause, x.Remedy = fmt.Sprint(alarm.Kind), "this release does not recognize the alarm", "upgrade this member"
		}
		a.AlarmDetails = append(a.AlarmDetails, x)
		a.Report(p, "alarm "+x.Alarm+": "+x.Cause, x.Remedy)
	}
}

func (a *assessment) assessQuorum() {
	switch {
	case a.CutOff:
		var urls []string
		for _, m := range a.Members {
			if m.ID != a.Member {
				urls = append(urls, m.ClientURLs...)
			}
		}
		a.Report(problem.CutOff, fmt.Sprintf("%s cannot reach any other member: either this member is isolated or all other members are down. This status may be out of date; %s", a.NameOf(a.Member), a.Quorum.Text),
			"query another member (--endpoints "+cmp.Or(strings.Join(urls, ","), "URL")+")\nif a member responds, restore this member's network\nif none responds, start them\n"+a.remedies.lostQuorum)
	case a.Quorum.CanLose < 0 && a.Quorum.Answer >= a.Quorum.Needed:
		a.Report(problem.NoQuorum, a.Quorum.Text, "restore the connections listed below")
	case a.Quorum.CanLose < 0:
		a.Report(problem.NoQuorum, a.Quorum.Text, "start the members listed below\n"+a.remedies.lostQuorum)
	case a.Leader == "" && a.leaderless > leaderlessAfter:
		a.Report(problem.NoLeader, fmt.Sprintf("there has been no leader for %s, although %s", a.leaderless.Round(time.Second), answering(a.Quorum)),
			"some members cannot reach each other: compare their logs, and check the peer addresses below")
	}
}

// assessReport lists the problems and the advice in the report of one member.
func (a *assessment) assessReport(id string, r *memberReport) {
	name := a.NameOf(id)
	switch {
	case r.Repair != nil && r.Repair.Waits:
		a.Report(problem.StateCorrupt, fmt.Sprintf("the state of %s is corrupt, and it has been waiting for an intact copy from another member for %s", name, time.Duration(r.Repair.Since)*time.Second),
			"check that member's log for the cause, start the other members, and upgrade any members that run an earlier release; the repair then continues automatically")
	case r.Repair != nil: // no action needed
	case r.Damage > 0:
		a.Report(problem.FilesCorrupt, fmt.Sprintf("corrupt files on %s: %d", name, r.Damage), "check that member's log for the file names, and replace the member before it needs those files")
	}
	if r.FewFiles {
		a.Report(problem.OpenFiles, openFilesText(name), openFilesRemedy)
	}
	if r.Disk != nil && r.Disk.Unready {
		a.Report(problem.DiskSlow, fmt.Sprintf("the disk of %s is slow: log syncs take %s, while a majority of the members is faster", name, r.Disk.sync().Round(time.Millisecond)),
			"stop other workloads on that disk, or move the member to a faster disk. Until then, send clients to the other members")
	}
	a.Needs = append(a.Needs, auditNeeds(name, r.Audit)...)
	for _, p := range r.credentialProblems(a.now) {
		a.Report(problem.Of(p.Reason, problem.Warning), name+": "+p.What, a.sealRemedy(id, p.Remedy))
	}
	for _, x := range r.Advice {
		a.Report(problem.Of(x.Reason, problem.Advice), name+": "+x.What, "on its host, "+a.sealRemedy(a.Member, x.Remedy))
	}
}

// credentialProblems lists the problems with the keys and certificates of a member or a standby.
func (r *memberReport) credentialProblems(now time.Time) (problems []admintypes.StatusNeed) {
	for _, p := range r.Keys {
		problems = append(problems, admintypes.Need(problem.Of(p.Reason, problem.Warning), p.Text, p.Hint))
	}
	for _, c := range r.Certificates {
		if what, remedy := expiring(c, now); what != "" {
			problems = append(problems, admintypes.Need(problem.CertificateExpires, what, remedy))
		}
	}
	return problems
}

// sealRemedy adds to remedy how its seal commands reach the member id.
func (a *assessment) sealRemedy(id, remedy string) string {
	switch {
	case !strings.Contains(remedy, "holdfast seal"):
	case a.Mode == string(config.ModeServer) && id != a.Member:
		remedy += "\nadd --member " + id + " to each seal command"
	case a.Mode == string(config.ModeConsul) && !strings.Contains(remedy, "ADMIN-SOCKET"):
		remedy += "\neach seal command requires --endpoints unix://ADMIN-SOCKET, or --data-dir DIR while the agent is stopped"
	}
	return remedy
}

// assessUnreachable lists the members that the queried member cannot reach.
func (a *assessment) assessUnreachable() {
	for _, m := range a.Members {
		if m.Answers {
			continue
		}
		name := a.NameOf(m.ID)
		if witness := a.witness(m.ID); witness != "" {
			own := a.Members[max(slices.IndexFunc(a.Members, func(x admintypes.StatusMember) bool { return x.ID == a.Member }), 0)]
			a.toleranceProblem(problem.MemberSilent, m.Learner, fmt.Sprintf("%s is unreachable from %s, but it is running: %s receives its messages", name, a.NameOf(a.Member), a.NameOf(witness)), connectRemedy(own, m))
			continue
		}
		what := name + " is unreachable"
		remedy := "restart it, or restore its network if it is running\nif it is permanently lost, " + fill(a.remedies.replace, m)
		if m.Name == "" {
			remedy = "start it, or remove it with " + fill(a.remedies.remove, m)
		}
		successor, replaced := state.Successor(m.PeerURLs)
		if replaced {
			remedy = "no action is needed if it is lost: it will be removed once its replacement has caught up\nif it is only stopped, start it now to keep both members"
		}
		if a.Quorum.CanLose < 0 {
			remedy = "start it, or restore its network if it is running"
		}
		switch {
		case m.Name == "":
			what = name + " was added but has never started"
		case m.LastHeard != nil:
			what += fmt.Sprintf(", last seen at %s (%s ago)", m.LastHeard.UTC().Format("2006-01-02 15:04:05 UTC"), a.now.Sub(*m.LastHeard).Round(time.Second))
		case !a.seen(m.ID):
			what += ", and no running member has seen it since startup"
		}
		if replaced {
			what += ", and " + a.NameOf(admintypes.HexID(successor)) + " is replacing it"
		}
		a.toleranceProblem(problem.MemberSilent, m.Learner, what, remedy)
	}
}

// expiring returns a warning if a certificate has less than a quarter of its lifetime or 30 days
// left, whichever is shorter. Automatically renewed certificates are renewed after two thirds of
// their lifetime, so a warning is returned for them only when one sixth of the lifetime remains,
// which indicates a failed renewal.
func expiring(c admintypes.StatusCertificate, now time.Time) (what, remedy string) {
	if now.Before(c.NotBefore) {
		return fmt.Sprintf("its %s certificate on the %s side is not valid before %s", c.Use, c.Side, c.NotBefore.UTC().Format("2006-01-02 15:04 UTC")),
			"check the clocks of the members. A certificate that a member renews itself is replaced within a minute once most clocks agree, unless its CA is not valid yet either"
	}
	left, life := c.NotAfter.Sub(now), c.NotAfter.Sub(c.NotBefore)
	if c.RenewsItself && left > life/6 || left > min(life/4, 30*24*time.Hour) {
		return "", ""
	}
	what = fmt.Sprintf("its %s certificate on the %s side expires on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	if left <= 0 {
		what = fmt.Sprintf("its %s certificate on the %s side expired on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	}
	if c.RenewsItself {
		return what + " and has not been renewed automatically", "check its log for the cause; renewal requires a leader"
	}
	return what, "put a new certificate and key in the same files; the member reloads them within a second"
}
