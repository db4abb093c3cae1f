package authority

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// lineRecord is the row of a line: a certificate and all that were renewed from it, one after the other. It exists from the first renewal on.
// Whoever had the key of one of them can have renewed it, so a revocation of one ends them all.
type lineRecord struct {
	Ended bool              `json:"ended,omitempty"` // none of them is renewed any more
	Live  []liveCertificate `json:"live,omitempty"`  // the renewed ones that were valid at the last change

	name     string
	revision int64
}

type liveCertificate struct {
	Issuer   string    `json:"issuer"`
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
}

const linePrefix = "line/"

func lineKey(name string) []byte { return []byte(linePrefix + name) }

// lineOf returns the name of the line of a certificate: issuer and serial number of its first one.
func lineOf(c policy.Certificate, r *issuedRecord) string {
	if r.Line != "" {
		return r.Line
	}
	return nameText(c)
}

// line reads a line. It has revision 0 if nothing of it was renewed.
func (rs *records) line(ctx context.Context, name string, serializable bool) (*lineRecord, error) {
	kv, err := rs.look(ctx, lineKey(name), serializable)
	if err != nil {
		return nil, err
	}
	l := &lineRecord{name: name, revision: revisionOf(kv)}
	if kv != nil {
		if err := json.Unmarshal(kv.Value, l); err != nil {
			return nil, fmt.Errorf("the row %s: %w", kv.Key, err)
		}
	}
	return l, nil
}

// ended reports whether a certificate or its line is revoked, as far as this member has applied.
func (rs *records) ended(ctx context.Context, c policy.Certificate, line string) (bool, error) {
	if kv, err := rs.look(ctx, state.RevokedKey(c), true); err != nil || kv != nil {
		return kv != nil, err
	}
	l, err := rs.line(ctx, line, true)
	return err == nil && l.Ended, err
}

// forget removes the certificates that have ended.
func (l *lineRecord) forget(now time.Time) {
	l.Live = slices.DeleteFunc(l.Live, func(c liveCertificate) bool { return now.After(c.NotAfter) })
}

// renewed reports whether holders renew certificates of n: those of a former authority too, but members' are issued anew.
func (n *Named) renewed() bool { return n.certify || n.former && n.role != policy.RoleMember }

// reasonSuperseded is the reason of RFC 5280 for a certificate whose holder has another one: only this one is revoked.
const reasonSuperseded = 4

// endLines adds to the victims of a revocation what is valid of their lines, and returns the rows that prevent further renewals. The conditions
// fail if a renewal was faster.
func (rs *records) endLines(ctx context.Context, n *Named, issuer string, victims []victim, reason int) ([]victim, []state.Compare, []*state.Put, error) {
	if reason == reasonSuperseded || !n.renewed() {
		return victims, nil, nil, nil
	}
	all := slices.Clone(victims)
	var conditions []state.Compare
	var puts []*state.Put
	seen := map[string]bool{}
	for _, v := range victims {
		name := lineOf(policy.Certificate{Issuer: issuer, Serial: v.serial}, &v.record)
		if seen[name] {
			continue
		}
		seen[name] = true
		l, err := rs.line(ctx, name, false)
		if err != nil {
			return nil, nil, nil, err
		}
		conditions = append(conditions, unchanged(lineKey(name), l.revision))
		if l.Ended || l.revision == 0 && !v.over { // without a renewal, the revocation itself is enough
			continue
		}
		if all, err = rs.relatives(ctx, l, all); err != nil {
			return nil, nil, nil, err
		}
		row, err := putJSON(lineKey(name), lineRecord{Ended: true})
		if err != nil {
			return nil, nil, nil, err
		}
		puts = append(puts, row)
	}
	return all, conditions, puts, nil
}

// relatives adds the valid certificates of a line that are not revoked.
func (rs *records) relatives(ctx context.Context, l *lineRecord, victims []victim) ([]victim, error) {
	all := []policy.Certificate{parseName(l.name)}
	for _, c := range l.Live {
		all = append(all, policy.Certificate{Issuer: c.Issuer, Serial: c.Serial})
	}
	for _, c := range all { // an authority that was replaced meanwhile has issued some of them with its former key
		if slices.ContainsFunc(victims, func(v victim) bool { return v.serial == c.Serial }) {
			continue
		}
		r, err := rs.issued(ctx, c, false)
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) { // of a former key, which the copy of an authority does not have
			continue
		}
		if err != nil {
			return nil, err
		}
		old, err := rs.revocation(ctx, c.Issuer, c.Serial)
		if err != nil {
			return nil, err
		}
		if old == nil && !rs.o.Now().After(r.NotAfter) {
			victims = append(victims, victim{serial: c.Serial, record: *r, issuer: c.Issuer})
		}
	}
	return victims, nil
}
