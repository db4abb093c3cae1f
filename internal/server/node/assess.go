package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file turns the reports of the members into what an operator needs to know: which members do not answer, how many more may fail,
// and what to do.

// assess fills in the fields that depend on the reports of other members. These have just been updated.
func (o *overview) assess(s *Status, cs core.Status) {
	now := o.env.Now()
	reports := map[string]*memberReport{s.Member: o.report()}
	for _, p := range o.replica.Status().Peers {
		if c := o.contacts.of(p.ID); c.answers && c.report != nil {
			reports[HexID(p.ID)] = c.report
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		r := reports[m.ID]
		m.Answers = m.ID == s.Member || o.contacts.answers(m.ID)
		if r != nil {
			m.Version, m.AppliedIndex, m.Repairs = r.Version, r.AppliedIndex, r.Repair != nil
		}
		if !m.Answers {
			m.LastHeard = lastHeard(m.ID, reports, now)
		}
	}
	since, leaderless := o.core.NoLeaderSince()
	if !leaderless {
		since = time.Time{}
	}
	peer := o.config.TLS.Peer
	s.provenPeers = peer.Given() && peer.TrustedCAFile != ""
	s.largest = 2 * int64(o.config.Limits.MaxRequestBytes) // keys count twice
	s.Quorum, s.CutOff = quorumOf(s), cutOff(s)
	s.AlarmDetails = alarmsOf(cs.Alarms, s, reports)
	s.Needs = needsOf(s, reports, now, since)
	s.Advice = recoveryAdvice(s, reports)
	for _, m := range s.Members {
		if r := reports[m.ID]; r != nil {
			for _, a := range r.Advice {
				s.Advice = append(s.Advice, StatusNeed{What: s.nameOf(m.ID) + ": " + a.What, Remedy: "on its host, " + a.Remedy})
			}
		}
	}
	if o.core.TrustIsStale() { // that it has no leader is among the needs
		s.Advice = append(s.Advice, staleTrustNeed(o.config.Name))
	}
}

// recoveryAdvice asks for a recovery code until a member has one: whoever opens one member's directory has all data.
func recoveryAdvice(s *Status, reports map[string]*memberReport) []StatusNeed {
	for _, r := range reports {
		if r.RecoveryCode {
			return []StatusNeed{}
		}
	}
	what, remedy := "no recovery code opens the data: if the sealing key is lost, so is everything", "`holdfast seal recovery create`, and write the code down"
	if len(s.Members) > 1 {
		what = "no recovery code opens the data of any member: if their sealing keys are lost, so is everything"
	}
	if s.Mode != string(config.ModeServer) {
		remedy = "`holdfast seal recovery create --data-dir DIR` while a member does not run, and write the code down"
	}
	return []StatusNeed{{What: what, Remedy: remedy}}
}

// lastHeard returns when any member last heard from the member with this id.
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

// quorumOf counts the voting members and says how many more may fail.
func quorumOf(s *Status) StatusQuorum {
	var q StatusQuorum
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
		q.Text = fmt.Sprintf("no quorum: %s, %d are needed: nothing can be written", answering(q), q.Needed)
	case q.Voters == 1:
		q.Text = "this member is the only one: nothing works without it"
	case q.CanLose == 0:
		q.Text = "the next loss stops writes"
	case q.CanLose == 1:
		q.Text = "one more member may fail"
	default:
		q.Text = fmt.Sprintf("%d more members may fail", q.CanLose)
	}
	return q
}

func answering(q StatusQuorum) string {
	if q.Answer == 1 {
		return fmt.Sprintf("1 of %d voting members answers", q.Voters)
	}
	return fmt.Sprintf("%d of %d voting members answer", q.Answer, q.Voters)
}

// cutOff reports whether the cluster has other members and none of them answers.
func cutOff(s *Status) bool {
	return len(s.Members) > 1 && !slices.ContainsFunc(s.Members, func(m StatusMember) bool { return m.Answers && m.ID != s.Member })
}

// alarmsOf explains alarms with the members' reports about their disks.
func alarmsOf(alarms []state.Alarm, s *Status, reports map[string]*memberReport) []StatusAlarm {
	out := []StatusAlarm{}
	for _, a := range alarms {
		id := HexID(a.Member)
		x := StatusAlarm{Member: id}
		switch a.Kind {
		case state.AlarmNoSpace:
			x.Alarm = "NOSPACE"
			x.Cause, x.Remedy = noSpace(id, s, reports[id])
		case state.AlarmCorrupt:
			x.Alarm = "CORRUPT"
			x.Cause = "the data of " + s.nameOf(id) + " differs from that of the others"
			x.Remedy = "compare with `holdfast debug hashes`; then `holdfast ctl member remove " + id + "`, move its data directory away, let it join as a new member, and `holdfast ctl alarm disarm`"
		default:
			x.Alarm, x.Cause, x.Remedy = fmt.Sprint(a.Kind), "this release does not know the alarm", "update this member"
		}
		out = append(out, x)
	}
	return out
}

const quotaRemedy = "delete what is not needed, then `holdfast ctl compact REVISION` with the revision that `holdfast status` shows, or raise the quota on every member (--quota-backend-bytes, " +
	"or limits.quota-bytes of `holdfast server`); then `holdfast ctl alarm disarm`"

func noSpace(id string, s *Status, r *memberReport) (cause, remedy string) {
	name := s.nameOf(id)
	switch {
	case s.Quota > 0 && s.SizeInUse > s.Quota:
		return fmt.Sprintf("the store holds %d bytes, its quota is %d", s.SizeInUse, s.Quota),
			quotaRemedy
	case r != nil && r.FreeDisk >= 0 && r.Reserve >= 0 && r.FreeDisk < 2*r.Reserve:
		return fmt.Sprintf("the disk of %s has %d bytes left, %d are kept in reserve", name, r.FreeDisk, r.Reserve),
			"make room on that disk: the alarm ends by itself when twice the reserve is free"
	case s.Quota > 0 && s.SizeInUse+s.largest > s.Quota:
		return fmt.Sprintf("the store holds %d bytes, its quota is %d: a request did not fit", s.SizeInUse, s.Quota), quotaRemedy
	case r == nil:
		return name + " ran out of quota or disk and does not answer now", "see to that member; once there is room: `holdfast ctl alarm disarm`"
	}
	return name + " ran out of quota or disk; it has room now", "`holdfast ctl alarm disarm`"
}

// nameOf returns a member's name and id for messages.
func (s *Status) nameOf(id string) string {
	for _, m := range s.Members {
		if m.ID == id && m.Name != "" {
			return m.Name + " (" + id + ")"
		}
	}
	return id
}

// needsOf lists the problems that an operator has to solve, the worst first. since is when this member lost the last leader; zero: it has
// one.
func needsOf(s *Status, reports map[string]*memberReport, now, since time.Time) []StatusNeed {
	needs := []StatusNeed{}
	add := func(reason, what, remedy string, args ...any) {
		needs = append(needs, StatusNeed{Reason: reason, What: what, Remedy: fmt.Sprintf(remedy, args...)})
	}
	switch {
	case s.CutOff:
		add(needReach, fmt.Sprintf("%s reaches none of the other members: it is cut off, or they are all down. What it shows may be old. %s", s.nameOf(s.Member), s.Quorum.Text),
			"ask another member (--endpoints %s); if none answers, start them. %s", strings.Join(clientsOf(s), ","), lostForGood)
	case s.Quorum.CanLose < 0:
		add(needQuorum, s.Quorum.Text, "start the members below. %s", lostForGood)
	case s.Leader == "" && now.Sub(since) > leaderlessAfter:
		add(needLeader, fmt.Sprintf("there has been no leader for %s, though %s", now.Sub(since).Round(time.Second), answering(s.Quorum)),
			"some members cannot reach each other: compare their logs, and check the peer addresses below")
	}
	needs = append(needs, silentMembers(s, now)...)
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
			add(needState, fmt.Sprintf("the state of %s is damaged, and no other member has sent it a good one for %s", s.nameOf(m.ID), time.Duration(r.Repair.Since)*time.Second),
				"its log says why: start the other members, and update those of an earlier release; it goes on by itself")
		case r.Repair != nil: // it needs nobody
		case r.Damage > 0:
			add(needFiles, fmt.Sprintf("damaged files on %s: %d", s.nameOf(m.ID), r.Damage), "its log names them; replace the member before it needs them")
		}
		needs = append(needs, auditNeeds(s.nameOf(m.ID), r.Audit)...)
		for _, c := range r.Certificates {
			if what, remedy := expiring(c, now); what != "" {
				add(needCertificate, s.nameOf(m.ID)+": "+what, "%s", remedy)
			}
		}
	}
	return needs
}

// lostForGood is the hint for a lost quorum: without one no member can be removed.
const lostForGood = "If so many are lost for good that there can be no quorum again: \"The quorum is lost for good\" in docs/cluster/troubleshooting.md (--force-new-cluster)"

// leaderlessAfter is how long there may be no leader before it counts as a problem. Elections are faster.
const leaderlessAfter = 10 * time.Second

func clientsOf(s *Status) (urls []string) {
	for _, m := range s.Members {
		if m.ID != s.Member {
			urls = append(urls, m.ClientURLs...)
		}
	}
	return urls
}

// silentMembers lists the members that do not answer. The first one also gets the effect on the quorum.
func silentMembers(s *Status, now time.Time) (needs []StatusNeed) {
	for _, m := range s.Members {
		if m.Answers {
			continue
		}
		name := s.nameOf(m.ID)
		what := name + " does not answer"
		remedy := "start it again; if it is lost for good: " + replacing(s, m)
		if m.Name == "" {
			remedy = fmt.Sprintf("start it, or `holdfast ctl member remove %s`", m.ID)
		}
		successor, replaced := state.Successor(m.PeerURLs)
		if replaced {
			remedy = "if it is lost, nothing. If it is only switched off, start it at once, and both stay: otherwise it is removed as soon as the other one has caught up"
		}
		if s.Quorum.CanLose < 0 {
			remedy = "start it"
		}
		switch {
		case m.Name == "":
			what = name + " was added and has never started"
		case m.LastHeard != nil:
			what += fmt.Sprintf(" since %s (%s)", m.LastHeard.UTC().Format("2006-01-02 15:04:05 UTC"), now.Sub(*m.LastHeard).Round(time.Second))
		default:
			what += ", and no member has heard of it since it was started itself"
		}
		if replaced {
			what += ", and " + s.nameOf(HexID(successor)) + " takes its place"
		}
		if len(needs) == 0 && !m.Learner && s.Quorum.CanLose == 0 {
			what += "; " + s.Quorum.Text
		}
		needs = append(needs, StatusNeed{Reason: needMember, What: what, Remedy: remedy})
	}
	return needs
}

// replacing says how another host takes the place of a lost member.
func replacing(s *Status, m StatusMember) string {
	switch {
	case s.Mode == string(config.ModeServer):
		return fmt.Sprintf("`holdfast token create`, and on the new host `holdfast server --join-file FILE --name %s`: it takes its place", m.Name)
	case s.Mode == string(config.ModeConsul):
		return "start an agent with its name, its address and an empty data directory: it takes its place"
	case s.provenPeers:
		return "start one with its options and an empty data directory: it takes its place"
	}
	return fmt.Sprintf("`holdfast ctl member remove %s`, and let another one join", m.ID)
}

// expiring returns a warning if a certificate has less than a quarter of its life left, or less than 30 days, whichever is shorter. A
// certificate that renews itself does so after two thirds of its life. If it has only a sixth left, renewing has failed.
func expiring(c StatusCertificate, now time.Time) (what, remedy string) {
	left, life := c.NotAfter.Sub(now), c.NotAfter.Sub(c.NotBefore)
	if c.RenewsItself && left > life/6 || left > min(life/4, 30*24*time.Hour) {
		return "", ""
	}
	what = fmt.Sprintf("its certificate as %s on the %s side ends on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	if left <= 0 {
		what = fmt.Sprintf("its certificate as %s on the %s side has expired on %s", c.Use, c.Side, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	}
	if c.RenewsItself {
		return what + " and has not renewed itself", "the member's log says why; without a leader nothing is renewed"
	}
	return what, "put a new certificate and key in the place of the files: they are taken within a second"
}
