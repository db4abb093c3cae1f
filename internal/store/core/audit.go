package core

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Outcomes of audit events. For a denied request, the outcome is the reason for the denial instead.
const (
	outcomeRequested = "asked"
	outcomeDone      = "done"
)

// auditTrail writes to the audit log.
type auditTrail struct {
	*common
	audit Recorder
	data  dataAudit
}

// AuditPrefixes returns the prefixes of the keys whose reads and writes this member records. The
// result is not nil.
func (a *auditTrail) AuditPrefixes() []string {
	prefixes := []string{}
	for _, span := range a.data.spans {
		prefixes = append(prefixes, string(span.Start))
	}
	return prefixes
}

func newAuditTrail(env *common, o *Options) *auditTrail {
	a := &auditTrail{common: env, audit: o.Audit}
	a.data = dataAudit{trail: a, boot: o.Boot}
	for _, prefix := range o.AuditPrefixes {
		a.data.spans = append(a.data.spans, storage.PrefixSpan(prefix))
	}
	return a
}

// maxAuditNameBytes is the maximum length in bytes of a key or user name in an audit event. Keys
// and user names have no length limit, but log collectors limit the size of an event. Without
// truncation, a single long key could stall the collectors or evict all other events from the audit
// log.
const maxAuditNameBytes = 4 << 10

// maxRefusedUserBytes replaces maxAuditNameBytes for the user name of a failed login. All failed
// logins share one budget in the audit log, which a few long names would otherwise use up.
const maxRefusedUserBytes = 256

// maxDenialBytes limits the subject of a denial, because denials share a budget as well.
const maxDenialBytes = 320

func truncateName(name string) string { return truncateTo(name, maxAuditNameBytes) }

func truncateTo(name string, limit int) string {
	if len(name) <= limit {
		return name
	}
	return fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(name[:limit], ""), len(name))
}

func (a *auditTrail) event(who policy.Principal, action, subject, outcome string) audit.Event {
	e := audit.Event{Time: a.clock(), Action: action, Who: who.Name(), User: truncateName(who.User()), Token: who.Token(), Subject: truncateName(subject), Outcome: outcome}
	if cert, ok := who.Certificate(); ok {
		e.Certificate = cert.Issuer + "/" + cert.Serial
	}
	if who.Kind() == policy.Nobody {
		e.Who = who.String()
		e.Who = e.Principal() // on the public port, the subject names the holder of the credential
	}
	return e
}

// isDenial reports whether err is an authentication or permission error.
func isDenial(err error) bool {
	kind := fault.From(err).Kind
	return kind == fault.Denied || kind == fault.Unauthenticated || errors.Is(err, fault.ErrUserEmpty) || errors.Is(err, state.ErrAuthOldRevision)
}

// refusedAction returns the action under which the failure of r is recorded.
func refusedAction(b *base, who policy.Principal, r state.Request, err error) string {
	if !isDenial(err) {
		return state.Name(r)
	}
	g := b.acquire()
	defer g.release()
	if b.stopped.Load() {
		return state.Name(r)
	}
	return g.machine.DeniedName(who, r)
}

// refused records a denied request if err is an authentication or permission error. It ignores
// other errors.
func (a *auditTrail) refused(who policy.Principal, action string, err error) {
	if !isDenial(err) {
		return
	}
	f := fault.From(err)
	a.stats.refusals.Add(1)
	subject := f.AuditNote()
	if who.Token() != "" {
		subject = cmp.Or(f.Hint, subject) // Consul's text names the missing permission and the key
	}
	e := a.event(who, action, truncateTo(subject, maxDenialBytes), f.Reason)
	e.Source = sourceOf(&e)
	a.audit.Note(e)
}

// sourceOf returns the source of a refusal whose certificate, user and token have been verified.
func sourceOf(e *audit.Event) audit.Source {
	if e.Certificate == "" && e.User == "" && (e.Token == "" || e.Token == access.AnonymousID) {
		return audit.Source{}
	}
	return audit.Source{CallerClass: audit.Verified, Key: e.Certificate + " " + e.Token + " " + e.User}
}

// commitAudit records an administrative operation before it is performed. If commitAudit fails, the
// caller must not perform the operation.
func (a *auditTrail) commitAudit(who policy.Principal, action, subject string) error {
	if err := a.audit.Commit(a.event(who, action, subject, outcomeRequested)); err != nil {
		return a.unwritable(err)
	}
	return nil
}

// RecordControl records an administrative operation on behalf of another package. If RecordControl
// returns an error, the caller must not perform the operation.
func (a *auditTrail) RecordControl(who policy.Principal, action, subject string) error {
	return a.commitAudit(who, action, subject)
}

// RecordRefusal records a request that another package denied, if err is an authentication or
// permission error. It ignores other errors.
func (a *auditTrail) RecordRefusal(who policy.Principal, action string, err error) {
	a.refused(who, action, err)
}

// RecordRefused records a denied request from a caller that has no principal, such as a client that
// presented only a token. e.Source selects its rate limit.
func (a *auditTrail) RecordRefused(e audit.Event) {
	a.stats.refusals.Add(1)
	a.audit.Note(e)
}

// RecordUse records that another package used a key on behalf of who.
func (a *auditTrail) RecordUse(who policy.Principal, action, subject string) {
	a.audit.Note(a.event(who, action, subject, outcomeDone))
}

// RecordRefusedUse records that another package refused to use a key on behalf of who.
func (a *auditTrail) RecordRefusedUse(who policy.Principal, action, subject string, refusal *fault.Error) {
	e := a.event(who, action, subject, refusal.Reason)
	e.Source = sourceOf(&e)
	a.RecordRefused(e)
}

func (a *auditTrail) unwritable(err error) error {
	a.log.Error("denied an operation because the audit log cannot be written", "error", err)
	return ErrAuditUnwritable
}

// note records an action taken by the cluster itself.
func (a *auditTrail) note(action, subject string, member uint64) {
	if member != 0 {
		subject = fmt.Sprintf("%s member %x", subject, member)
	}
	a.audit.Note(a.event(a.system, action, subject, outcomeDone))
}

// noteRefusal records a command that panicked or an entry that was skipped. It runs on every
// member.
func (a *auditTrail) noteRefusal(r *state.Refusal) {
	if r.Skipped {
		a.log.Warn("skipped a Raft log entry; the entry has no effect", "entry", r.Entry.String())
		a.note("entry skipped", r.Entry.String(), 0)
		return
	}
	a.log.Error("a command was rejected on all members because it triggers a bug in this release; please report it",
		"entry", r.Entry.String(), "panic", r.Panic, "at", strings.Join(r.Stack, " < "))
	a.note("command refused", r.Entry.String(), 0)
}

// noteLogin records a login. The client chooses the user name, so the rate limit of a failed login
// depends only on where the login came from.
func (a *auditTrail) noteLogin(from loginSource, user string, err error) {
	e := audit.Event{Time: a.clock(), Action: "authenticate", User: truncateName(user), Outcome: outcomeDone}
	if err != nil {
		e.User, e.Outcome, e.Source.Key = truncateTo(user, maxRefusedUserBytes), fault.From(err).Reason, from.client
		if from.remote != "" {
			e.Subject = "from " + from.remote
		}
	}
	a.audit.Note(e)
}

func (a *auditTrail) noteConf(conf state.AppliedConf) {
	outcome := outcomeDone
	if conf.Err != nil {
		outcome = fault.From(conf.Err).Reason
	}
	e := a.event(a.system, confName(conf.Change.Op), fmt.Sprintf("member %x", conf.Change.Member.ID), outcome)
	e.Source = audit.Source{CallerClass: audit.Verified, Key: e.Subject}
	a.audit.Note(e)
}

// noteRead records a read of keys that match Options.AuditPrefixes, if the read has no single revision.
func (a *auditTrail) noteRead(who policy.Principal, space mvcc.SpaceID, span storage.Span) {
	a.data.noteRange(who, space, span, 0)
}

func alarmName(k state.AlarmKind) string {
	switch k {
	case state.AlarmNoSpace:
		return "NOSPACE"
	case state.AlarmCorrupt:
		return "CORRUPT"
	}
	return "NONE"
}

func confName(op state.ConfOp) string {
	switch op {
	case state.ConfAdd:
		return "member add"
	case state.ConfRemove:
		return "member remove"
	case state.ConfUpdate:
		return "member update"
	case state.ConfPromote:
		return "member promote"
	}
	return "member change"
}

// subjectOf returns the user or role that an auth store change applies to.
func subjectOf(r *state.AuthChange) string {
	switch {
	case r.User != "" && r.Role != "":
		return "user " + r.User + " role " + r.Role
	case r.User != "":
		return "user " + r.User
	case r.Role != "":
		return "role " + r.Role
	}
	return ""
}
