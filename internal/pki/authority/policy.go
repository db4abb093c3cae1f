package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionPolicy = "authority policy change"
	actionEnd    = "authority end"
	actionReopen = "authority reopen"
)

// endRecord is the part of an authority's row that says that it has ended. Its profiles are kept here and removed from the policy: so members of
// earlier releases, which do not know this record, issue nothing either.
type endRecord struct {
	At       time.Time `json:"at"`
	By       string    `json:"by"`
	Profiles []string  `json:"profiles"`
}

// ownProfileLevel is the feature level from which every member keeps a policy's own profiles when it writes the row of the authority.
const ownProfileLevel = state.SecretLevel

// checkPolicy returns an error unless a policy can be put in force.
func (l *Lifecycle) checkPolicy(ctx context.Context, p *certs.Policy) error {
	if err := p.Check(); err != nil || len(p.OwnProfiles) == 0 {
		return err
	}
	s, err := l.o.Core.Status(ctx, l.o.System)
	if err == nil && s.FeatureLevel < ownProfileLevel {
		err = state.ErrFeatureLevel.WithHint("own-profiles need this release on every member, and a finished upgrade: holdfast upgrade status")
	}
	return err
}

// changeable returns an authority that was created by an admin.
func (l *Lifecycle) changeable(ctx context.Context, name string) (*Named, error) {
	n, err := l.directory.Lookup(ctx, name)
	if err == nil && (n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot) {
		err = pkitypes.ErrBadRequest.WithHint("%s is the cluster's own, and has a fixed policy", n.Name)
	}
	if err == nil && !n.certify {
		err = pkitypes.ErrBadRequest.WithHint("%s is replaced, or replaces another one: name %s", n.Name, n.successor())
	}
	return n, err
}

// change replaces the row of an authority, unless it has changed since it was read.
func (l *Lifecycle) change(ctx context.Context, who policy.Principal, n *Named, r authorityRecord) (*Named, error) {
	row, err := putJSON(authorityKey(n.Name), r)
	if err != nil {
		return nil, err
	}
	done, err := l.commit(ctx, who, []state.Compare{unchanged(row.Key, n.revision)}, row)
	if err == nil && !done {
		err = pkitypes.ErrMoved
	}
	if err != nil {
		return nil, err
	}
	return l.directory.Lookup(ctx, n.Name)
}

// ChangePolicy replaces the policy of an authority. What was issued stays valid; renewals follow the new policy. If revision is not 0, the authority
// must be the one that Info.Revision described.
func (l *Lifecycle) ChangePolicy(ctx context.Context, who policy.Principal, name string, p certs.Policy, revision int64) (*Named, error) {
	if err := l.mayAdminister(who, actionPolicy); err != nil {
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
		return nil, pkitypes.ErrEnded.WithHint("no policy can change that; holdfast ca end %s --undo puts it in force again", n.Name)
	}
	if revision != 0 && revision != n.revision {
		return nil, pkitypes.ErrPolicyMoved.WithHint("look at it again: holdfast ca policy %s", n.Name)
	}
	changes, err := n.Policy.Changes(&p)
	if err != nil || len(changes) == 0 {
		return n, err
	}
	if err := l.o.Core.RecordControl(who, actionPolicy, n.Name+": "+strings.Join(changes, "; ")); err != nil {
		return nil, err
	}
	r := n.record
	r.Policy = p
	if n, err = l.change(ctx, who, n, r); err == nil {
		l.o.Log.Info("changed the policy of an authority", "name", name, "by", who.String())
	}
	return n, err
}

// End has an authority sign nothing any more but revocation lists, which go on until its own certificate ends: nothing that it has issued lives
// longer. Its key stays for them. With undo it issues again.
func (l *Lifecycle) End(ctx context.Context, who policy.Principal, name string, undo bool) (*Named, error) {
	action := actionEnd
	if undo {
		action = actionReopen
	}
	if err := l.mayAdminister(who, action); err != nil {
		return nil, err
	}
	n, err := l.changeable(ctx, name)
	if err != nil || (n.Ended == nil) == undo {
		return n, err
	}
	if n.rotation.Phase == pkitypes.Staged { // the next one would issue again
		return nil, pkitypes.ErrRotating.WithHint("cancel that first: holdfast rotate ca %s --cancel", n.Name)
	}
	if err := l.o.Core.RecordControl(who, action, n.Name); err != nil {
		return nil, err
	}
	r := n.record
	if undo {
		r.Policy.Profiles, r.Ended = r.Ended.Profiles, nil
	} else {
		r.Ended = &endRecord{At: l.o.Now().UTC().Truncate(time.Second), By: who.String(), Profiles: r.Policy.Profiles}
		r.Policy.Profiles = []string{}
	}
	if n, err = l.change(ctx, who, n, r); err == nil {
		l.o.Log.Info("changed whether an authority issues certificates", "name", name, "ended", !undo, "by", who.String())
	}
	return n, err
}

// trialPage is how many certificates one call of TryPolicy looks at.
const trialPage = 2000

// TryPolicy says which of the certificates that an authority has issued a policy would refuse, from a serial number on. It changes nothing.
func (l *Lifecycle) TryPolicy(ctx context.Context, name string, p certs.Policy, from string) (*pkitypes.Trial, error) {
	if err := l.checkPolicy(ctx, &p); err != nil {
		return nil, err
	}
	n, err := l.changeable(ctx, name)
	if err != nil {
		return nil, err
	}
	out := &pkitypes.Trial{Refused: []pkitypes.Refusal{}}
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
	err = l.scan(ctx, issuedSpan(issuer, from), false, func(kv *mvcc.KV) error {
		serial := strings.TrimPrefix(string(kv.Key), prefix)
		if seen++; seen > trialPage {
			out.Next = serial
			return errStop
		}
		var r issuedRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if r.DER == nil || l.o.Now().After(r.NotAfter) || r.Profile == profileSwarmCA { // no policy decides about that
			return nil
		}
		why, err := l.refusal(n, &p, &r)
		if err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if why != "" {
			if old, err := l.records.revocation(ctx, issuer, serial); err != nil || old != nil {
				return err
			}
			out.Refused = append(out.Refused, pkitypes.Refusal{Serial: serial, Subject: r.DN, Names: r.Hosts, Profile: r.Profile, NotAfter: r.NotAfter, Why: why})
		}
		out.Checked++
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	return out, err
}

// refusal says why a policy would not issue a certificate again; empty: it would.
func (l *Lifecycle) refusal(n *Named, p *certs.Policy, r *issuedRecord) (string, error) {
	leaf, err := x509.ParseCertificate(r.DER)
	if err != nil {
		return "", err
	}
	if !slices.Contains(p.Profiles, r.Profile) {
		return fmt.Sprintf("the profile %s is not allowed", r.Profile), nil
	}
	form, _ := p.Form(r.Profile)
	return p.Refuses(l.o.Now(), n.Certificate(), leaf, form), nil
}
