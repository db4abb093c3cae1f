package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file turns the members' reports into information for operators: which members are
// unreachable, how many more failures the cluster can tolerate, and what to do.

// assess fills in the fields that depend on the reports of other members. The caller has just
// refreshed those reports.
func (o *Monitor) assess(s *admintypes.Status, cs core.Status) {
	now := o.Env.Now()
	reports := map[string]*memberReport{s.Member: o.report()}
	for _, p := range o.Replica.Status().Peers {
		if c := o.contacts.of(p.ID); c.answers && c.report != nil {
			reports[admintypes.HexID(p.ID)] = c.report
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		r := reports[m.ID]
		m.Answers = m.ID == s.Member || o.contacts.answers(m.ID)
		if r != nil {
			describeMember(m, r)
		}
		if !m.Answers {
			m.LastHeard = lastHeard(m.ID, reports, now)
		}
	}
	since, leaderless := o.Core.NoLeaderSince()
	if !leaderless {
		since = time.Time{}
	}
	peer := o.Config.TLS.Peer
	s.ProvenPeers = peer.Given() && peer.TrustedCAFile != ""
	s.Largest = 2 * int64(o.Config.Limits.MaxRequestBytes) // keys count twice
	s.Quorum, s.CutOff = quorumOf(s), cutOff(s)
	s.AlarmDetails = alarmsOf(cs.Alarms, s, reports)
	s.Needs = needsOf(s, reports, now, since)
	s.Advice = recoveryAdvice(s, reports)
	for _, m := range s.Members {
		if r := reports[m.ID]; r != nil {
			for _, a := range r.Advice {
				s.Advice = append(s.Advice, admintypes.StatusNeed{What: s.NameOf(m.ID) + ": " + a.What, Remedy: "on its host, " + a.Remedy})
			}
		}
	}
	if o.Core.TrustIsStale() { // the missing leader is already listed as a problem
		s.Advice = append(s.Advice, staleTrustNeed(o.Config.Name))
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
	return []admintypes.StatusNeed{{What: what, Remedy: remedy}}
}

// lastHeard returns the last time that any member heard from the member with the given ID.
func lastHeard(id string, reports map[string]*memberReport, now time.Time) *time.Time {
	var newest *time.Time
	for _, r := range reports {
		if ago, ok := r.Silent[id]; ok {
			if at := now.Add(-time.Duration(ago) * time.Second).Truncate(time.Second); newest == nil || at.After(*newest) {
				newest = &at
			}
		}
	}
	return newest
}

// quorumOf counts the voting members and computes how many more failures the cluster tolerates.
func quorumOf(s *admintypes.Status) admintypes.StatusQuorum {
	var q admintypes.StatusQuorum
	for _, m := range s.Members {
		if !m.Learner {
			q.Voters++
			if m.Answers {
				q.Answer++
			}
		}
	}
	q.Needed = q.Voters/2 + 1
	q.CanLose = max(q.Answer-q.Needed, -1)
	switch {
	case q.CanLose < 0:
		q.Text = fmt.Sprintf("no quorum: %s and %d are required, so the cluster cannot accept writes", answering(q), q.Needed)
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

// alarmsOf determines the cause and remedy of each alarm, using the members' disk reports.
func alarmsOf(alarms []state.Alarm, s *admintypes.Status, reports map[string]*memberReport) []admintypes.StatusAlarm {
	out := []admintypes.StatusAlarm{}
	for _, a := range alarms {
		id := admintypes.HexID(a.Member)
		x := admintypes.StatusAlarm{Member: id}
		switch a.Kind {
		case state.AlarmNoSpace:
			x.Alarm = "NOSPACE"
			x.Cause, x.Remedy = noSpace(id, s, reports[id])
		case state.AlarmCorrupt:
			x.Alarm = "CORRUPT"
			x.Cause = "the data on " + s.NameOf(id) + " differs from the data on the other members"
			x.Remedy = "compare the members with `holdfast debug hashes`. Then run `holdfast ctl member remove " + id + "`, move its data directory away, join it as a new member, and run `holdfast ctl alarm disarm`"
		default:
			x.Alarm, x.Cause, x.Remedy = fmt.Sprint(a.Kind), "this release does not recognize the alarm", "upgrade this member"
		}
		out = append(out, x)
	}
	return out
}

const quotaRemedy = "delete unneeded keys and run `holdfast ctl compact REVISION` with the revision that `holdfast status` shows, or raise the quota on every member (--quota-backend-bytes, " +
	"or limits.quota-bytes for `holdfast server`). Then run `holdfast ctl alarm disarm`"

func noSpace(id string, s *admintypes.Status, r *memberReport) (cause, remedy string) {
	name := s.NameOf(id)
	switch {
	case s.Quota > 0 && s.SizeInUse > s.Quota:
		return fmt.Sprintf("the store uses %d bytes, and its quota is %d", s.SizeInUse, s.Quota),
			quotaRemedy
	case r != nil && r.FreeDisk >= 0 && r.Reserve >= 0 && r.FreeDisk < diskspace.ClearLevel(r.Reserve, r.TotalDisk):
		return fmt.Sprintf("the disk of %s has %d bytes free, and the reserve is %d", name, r.FreeDisk, r.Reserve),
			fmt.Sprintf("free up space on that disk, enlarge it, or delete unneeded keys and run `holdfast ctl compact REVISION` with the revision that `holdfast status` shows; "+
				"the alarm clears automatically when %d bytes are free", diskspace.ClearLevel(r.Reserve, r.TotalDisk))
	case s.Quota > 0 && s.SizeInUse+s.Largest > s.Quota:
		return fmt.Sprintf("the store uses %d bytes, and a request would have exceeded its quota of %d", s.SizeInUse, s.Quota), quotaRemedy
	case r == nil:
		return name + " ran out of quota or disk space and is now unreachable", "check that member and free up space, then run `holdfast ctl alarm disarm`"
	}
	return name + " ran out of quota or disk space, but has enough space now", "run `holdfast ctl alarm disarm`"
}

// needsOf lists the problems that an operator has to solve, most severe first. The since argument
// is the time at which this member lost its leader, or zero if it has a leader.
func needsOf(s *admintypes.Status, reports map[string]*memberReport, now, since time.Time) []admintypes.StatusNeed {
	needs := []admintypes.StatusNeed{}
	add := func(reason, what, remedy string, args ...any) {
		needs = append(needs, admintypes.StatusNeed{Reason: reason, What: what, Remedy: fmt.Sprintf(remedy, args...)})
	}
	switch {
	case s.CutOff:
		add(needReach, fmt.Sprintf("%s cannot reach any other member: either this member is isolated or all other members are down. This status may be out of date; %s", s.NameOf(s.Member), s.Quorum.Text),
			"query another member (--endpoints %s). If none responds, start them. %s", strings.Join(clientsOf(s), ","), lostQuorumHint)
	case s.Quorum.CanLose < 0:
		add(needQuorum, s.Quorum.Text, "start the members listed below. %s", lostQuorumHint)
	case s.Leader == "" && now.Sub(since) > leaderlessAfter:
		add(needLeader, fmt.Sprintf("there has been no leader for %s, although %s", now.Sub(since).Round(time.Second), answering(s.Quorum)),
			"some members cannot reach each other: compare their logs, and check the peer addresses below")
	}
	needs = append(needs, unreachableMembers(s, now)...)
	for _, a := range s.AlarmDetails {
		reason := needCorrupt
		if a.Alarm == "NOSPACE" {
			reason = needNoSpace
		}
		add(reason, "alarm "+a.Alarm+": "+a.Cause, "%s", a.Remedy)
	}
	for _, m := range s.Members {
		r := reports[m.ID]
		if r == nil {
			continue
		}
		switch {
		case r.Repair != nil && r.Repair.Waits:
			add(needState, fmt.Sprintf("the state of %s is corrupt, and it has been waiting for an intact copy from another member for %s", s.NameOf(m.ID), time.Duration(r.Repair.Since)*time.Second),
				"check that member's log for the cause, start the other members, and upgrade any members that run an earlier release; the repair then continues automatically")
		case r.Repair != nil: // no action needed
		case r.Damage > 0:
			add(needFiles, fmt.Sprintf("corrupt files on %s: %d", s.NameOf(m.ID), r.Damage), "check that member's log for the file names, and replace the member before it needs those files")
		}
		needs = append(needs, diskNeeds(s.NameOf(m.ID), r.Disk)...)
		needs = append(needs, auditNeeds(s.NameOf(m.ID), r.Audit)...)
		for _, p := range r.Keys {
			if m.ID != s.Member && s.Mode == string(config.ModeServer) && strings.Contains(p.Hint, "holdfast seal") {
				p.Hint += ". Add --member " + m.ID + " to each seal command"
			}
			add(p.Reason, s.NameOf(m.ID)+": "+p.Text, "%s", p.Hint)
		}
		for _, c := range r.Certificates {
			if what, remedy := expiring(c, now); what != "" {
				add(needCertificate, s.NameOf(m.ID)+": "+what, "%s", remedy)
			}
		}
	}
	return needs
}

// lostQuorumHint is the hint for a lost quorum. Members cannot be removed without a quorum.
const lostQuorumHint = "If a majority of the members is permanently lost, see \"Force a new cluster\" in docs/cluster/disaster-recovery.md (--force-new-cluster)"

// leaderlessAfter is how long the cluster can be without a leader before that is reported as a
// problem. A normal election takes less time.
const leaderlessAfter = 10 * time.Second

func clientsOf(s *admintypes.Status) (urls []string) {
	for _, m := range s.Members {
		if m.ID != s.Member {
			urls = append(urls, m.ClientURLs...)
		}
	}
	return urls
}

// unreachableMembers lists the unreachable members. The first entry also describes the effect on
// the quorum.
func unreachableMembers(s *admintypes.Status, now time.Time) (needs []admintypes.StatusNeed) {
	for _, m := range s.Members {
		if m.Answers {
			continue
		}
		name := s.NameOf(m.ID)
		what := name + " is unreachable"
		remedy := "restart it. If it is permanently lost, " + replacementHint(s, m)
		if m.Name == "" {
			remedy = fmt.Sprintf("start it, or remove it with `holdfast ctl member remove %s`", m.ID)
		}
		successor, replaced := state.Successor(m.PeerURLs)
		if replaced {
			remedy = "no action is needed if it is lost: it will be removed once its replacement has caught up. If it is only stopped, start it now to keep both members"
		}
		if s.Quorum.CanLose < 0 {
			remedy = "start it"
		}
		switch {
		case m.Name == "":
			what = name + " was added but has never started"
		case m.LastHeard != nil:
			what += fmt.Sprintf(", last seen at %s (%s ago)", m.LastHeard.UTC().Format("2006-01-02 15:04:05 UTC"), now.Sub(*m.LastHeard).Round(time.Second))
		default:
			what += ", and no running member has seen it since startup"
		}
		if replaced {
			what += ", and " + s.NameOf(admintypes.HexID(successor)) + " is replacing it"
		}
		if len(needs) == 0 && !m.Learner && s.Quorum.CanLose == 0 {
			what += "; " + s.Quorum.Text
		}
		needs = append(needs, admintypes.StatusNeed{Reason: needMember, What: what, Remedy: remedy})
	}
	return needs
}

// replacementHint returns instructions for replacing a lost member with another host.
func replacementHint(s *admintypes.Status, m admintypes.StatusMember) string {
	switch {
	case s.Mode == string(config.ModeServer):
		return fmt.Sprintf("replace it: run `holdfast token create`, then run `holdfast server --join-file FILE --name %s` on the new host", m.Name)
	case s.Mode == string(config.ModeConsul):
		return "replace it: start an agent with the same name and address and an empty data directory"
	case s.ProvenPeers:
		return "replace it: start a member with the same options and an empty data directory"
	}
	return fmt.Sprintf("run `holdfast ctl member remove %s` and add a new member", m.ID)
}

// expiring returns a warning if a certificate has less than a quarter of its lifetime or 30 days
// left, whichever is shorter. Automatically renewed certificates are renewed after two thirds of
// their lifetime, so a warning is returned for them only when one sixth of the lifetime remains,
// which indicates a failed renewal.
func expiring(c admintypes.StatusCertificate, now time.Time) (what, remedy string) {
	left, life := c.NotAfter.Sub(now), c.NotAfter.Sub(c.NotBefore)
	if c.RenewsItself && left > life/6 || left > min(life/4, 30*24*time.Hour) {
		return "", ""
	}
	what = fmt.Sprintf("its %s certificate on the %s side expires on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	if left <= 0 {
		what = fmt.Sprintf("its %s certificate on the %s side expired on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	}
	if c.RenewsItself {
		return what + " and has not been renewed automatically", "check the member's log for the cause; renewal requires a leader"
	}
	return what, "put a new certificate and key in the same files; the member reloads them within a second"
}

// staleTrustNeed returns the status entry for a member whose revocation data is stale.
func staleTrustNeed(name string) admintypes.StatusNeed {
	return admintypes.StatusNeed{
		What:   "member " + name + " is serving only admins and health checks, because no leader has confirmed its revocations within --stale-trust",
		Remedy: "reconnect this member to a majority of the members, or restart the member without --stale-trust",
	}
}
