package authority

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionPolicy = "authority policy change"
	actionEnd    = "authority end"
	actionReopen = "authority reopen"
)

// disabledRecord marks a CA as disabled in its row. The CA's profiles are moved from the policy to
// this record, so that members running earlier releases, which ignore this record, also stop
// issuing.
type disabledRecord struct {
	At       time.Time `json:"at"`
	By       string    `json:"by"`
	Profiles []string  `json:"profiles"`
}

// ownProfileLevel is the feature level from which all members preserve the custom profiles of a
// policy when they write the CA's row.
const ownProfileLevel = state.SecretLevel

// checkPolicy returns an error if p is invalid or requires a higher feature level.
func (l *Lifecycle) checkPolicy(ctx context.Context, p *certs.Policy) error {
	if err := p.Check(); err != nil || len(p.OwnProfiles) == 0 {
		return err
	}
	s, err := l.o.Core.Status(ctx, l.o.System)
	if err == nil && s.FeatureLevel < ownProfileLevel {
		err = state.ErrFeatureLevel.WithHint("own-profiles requires a finished upgrade of all members to this release; see: holdfast upgrade status")
	}
	return err
}

// changeable looks up a CA and returns an error unless it is the current generation of a named CA.
func (l *Lifecycle) changeable(ctx context.Context, name string) (*CA, error) {
	n, err := l.directory.Lookup(ctx, name)
	if err == nil && (n.builtin()) {
		err = pkitypes.ErrBadRequest.WithHint("%s is a built-in CA, and its policy cannot be changed", n.Name)
	}
	if err == nil && !n.certify {
		err = n.errNotCurrent()
	}
	return n, err
}

// change overwrites the row of a CA, unless the row has changed since it was read.
func (l *Lifecycle) change(ctx context.Context, who policy.Principal, n *CA, r authorityRecord) (*CA, error) {
	if err := committed(l.update(ctx, who, authorityKey(n.Name), n.revision, r)); err != nil {
		return nil, err
	}
	return l.directory.Lookup(ctx, n.Name)
}

// ChangePolicy replaces the policy of a CA. Existing certificates stay valid, and renewals follow
// the new policy. If revision is not 0, it must match the CA's current Info.Revision.
func (l *Lifecycle) ChangePolicy(ctx context.Context, who policy.Principal, name string, p certs.Policy, revision int64) (*CA, error) {
	ctx, err := l.permitOn(ctx, who, policy.CAManage, name, actionPolicy)
	if err != nil {
		return nil, err
	}
	if err := l.checkPolicy(ctx, &p); err != nil {
		return nil, err
	}
	n, err := l.changeable(ctx, name)
	if err != nil {
		return nil, err
	}
	if n.Ended != nil {
		return nil, pkitypes.ErrDisabled.WithHint("enable the CA again before you change its policy: holdfast ca disable %s --undo", n.Name)
	}
	if revision != 0 && revision != n.revision {
		return nil, pkitypes.ErrPolicyConflict.WithHint("review the current policy and try again: holdfast ca policy %s", n.Name)
	}
	changes, err := n.Policy.Changes(&p)
	if err != nil || len(changes) == 0 {
		return n, err
	}
	if err := l.o.Core.RecordControl(who, actionPolicy, n.Name+": "+strings.Join(changes, "; ")); err != nil {
		return nil, err
	}
	if err := l.GuardSettings(ctx, n.Name, "policy", n.Policy, p); err != nil {
		return nil, err
	}
	r := n.record
	r.Policy = p
	if n, err = l.change(ctx, who, n, r); err == nil {
		l.o.Log.Info("changed the policy of a CA", "name", name, "by", who.String())
	}
	return n, err
}

// Disable stops a CA from issuing certificates. The CA keeps its key and continues to sign CRLs
// until the CA certificate expires. Issued certificates never outlive the CA certificate. If undo
// is true, the CA is enabled again.
func (l *Lifecycle) Disable(ctx context.Context, who policy.Principal, name string, undo bool) (*CA, error) {
	action := actionEnd
	if undo {
		action = actionReopen
	}
	ctx, err := l.permitOn(ctx, who, policy.CAManage, name, action)
	if err != nil {
		return nil, err
	}
	n, err := l.changeable(ctx, name)
	if err == nil && !undo { // a restore can lose the CA itself
		err = l.GuardChange(ctx, "cas."+n.Name, nil, []string{Issuing})
	}
	if err != nil || (n.Ended == nil) == undo {
		return n, err
	}
	if n.rotation.Phase == pkitypes.Staged { // the staged generation would resume issuing
		return nil, pkitypes.ErrRotating.WithHint("cancel the rotation first: holdfast rotate ca %s --cancel", n.Name)
	}
	if err := l.o.Core.RecordControl(who, action, n.Name); err != nil {
		return nil, err
	}
	r := n.record
	if undo {
		r.Policy.Profiles, r.Ended = r.Ended.Profiles, nil
	} else {
		r.Ended = &disabledRecord{At: l.now(), By: who.String(), Profiles: r.Policy.Profiles}
		r.Policy.Profiles = []string{}
	}
	if n, err = l.change(ctx, who, n, r); err == nil {
		l.o.Log.Info("disabled or enabled a CA", "name", name, "ended", !undo, "by", who.String())
	}
	return n, err
}

// trialPage is the maximum number of certificates that one call of TryPolicy examines.
const trialPage = 2000

// TryPolicy reports which of a CA's issued certificates the policy p would reject, starting at the
// serial number from. It does not modify anything.
func (l *Lifecycle) TryPolicy(ctx context.Context, name string, p certs.Policy, from string) (*pkitypes.PolicyTrial, error) {
	if err := l.checkPolicy(ctx, &p); err != nil {
		return nil, err
	}
	n, err := l.changeable(ctx, name)
	if err != nil {
		return nil, err
	}
	out := &pkitypes.PolicyTrial{Refused: []pkitypes.Refusal{}}
	if n.Certificate() == nil {
		return out, nil
	}
	if from != "" {
		if from, err = cleanSerial(from); err != nil {
			return nil, err
		}
	}
	issuer, seen := certs.KeyDigest(n.Certificate()), 0
	prefix := string(issuedKey(issuer, ""))
	err = l.space.Scan(ctx, issuedSpan(issuer, from), false, caspace.JSON(func(kv *mvcc.KV, r issuedRecord) error {
		serial := strings.TrimPrefix(string(kv.Key), prefix)
		if seen++; seen > trialPage {
			out.Next = serial
			return caspace.ErrStop
		}
		if r.DER == nil || l.o.Now().After(r.NotAfter) || r.Profile == profileSwarmCA { // the policy does not apply to these certificates
			return nil
		}
		why, err := l.rejectionReason(n, &p, &r)
		if err != nil {
			return fmt.Errorf("read row %s: %w", kv.Key, err)
		}
		if why != "" {
			if old, err := l.records.revocation(ctx, issuer, serial); err != nil || old != nil {
				return err
			}
			out.Refused = append(out.Refused, pkitypes.Refusal{Serial: serial, Subject: r.DN, Names: r.Hosts, Profile: r.Profile, NotAfter: r.NotAfter, Why: why})
		}
		out.Checked++
		return nil
	}))
	return out, err
}

// rejectionReason returns the reason why p would not allow a certificate to be issued again, or ""
// if p allows it.
func (l *Lifecycle) rejectionReason(n *CA, p *certs.Policy, r *issuedRecord) (string, error) {
	leaf, err := pemfile.ParseCertificate(r.DER)
	if err != nil {
		return "", err
	}
	if !slices.Contains(p.Profiles, r.Profile) {
		return fmt.Sprintf("the profile %s is not allowed", r.Profile), nil
	}
	form, _ := p.Form(r.Profile)
	return p.ReissueProblem(l.o.Now(), n.Certificate(), leaf, form), nil
}
