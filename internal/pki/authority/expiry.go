package authority

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file finds certificates that expire soon and have not been renewed, without scanning all
// issued certificates. Each certificate has a reminder row whose key starts with the time at which
// warnings should begin. The leader deletes the reminders that need no action.

const (
	// minReminderLifetime is the minimum lifetime for which a reminder is written. Certificates
	// with shorter lifetimes are used for a single job or renewed automatically.
	minReminderLifetime = 7 * 24 * time.Hour
	// remindAfterExpiry is how long a certificate is still reported after it has expired.
	remindAfterExpiry = 7 * 24 * time.Hour
	// reminderDelay gives the leader time to check a reminder before it is reported.
	reminderDelay         = time.Minute
	reminderPage          = 200
	reminderPruneInterval = 10 * time.Second
)

// reminderRecord is the row that triggers a warning when a certificate nears expiry.
type reminderRecord struct {
	Authority string    `json:"authority"`
	NotAfter  time.Time `json:"notAfter"`
}

// latestRecord is the row that identifies the newest certificate that an admin has issued for a
// profile and a set of names. That certificate supersedes the earlier certificates.
type latestRecord struct {
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
}

// warnFrom returns the time at which expiry warnings for a certificate begin. As for member
// certificates, warnings begin when a quarter of the lifetime remains, but no earlier than 30 days
// before expiry. A renewed certificate is assumed to be renewed automatically after two thirds of
// its lifetime, so its warnings begin when a sixth of the lifetime remains.
func warnFrom(r *issuedRecord) time.Time {
	life := r.NotAfter.Sub(r.NotBefore)
	if r.RenewalChain != "" {
		return r.NotAfter.Add(-life / 6)
	}
	return r.NotAfter.Add(-min(30*24*time.Hour, life/4))
}

func reminderKey(c policy.Certificate, from time.Time) []byte {
	return fmt.Appendf(nil, "%s%012x/%s/%s", caspace.ReminderRows, from.Unix(), c.Issuer, c.Serial)
}

func latestKey(issuer string, r *issuedRecord) []byte {
	return digestKey(caspace.LatestRows+issuer+"/", append([]string{r.Profile, r.DN}, r.Hosts...)...)
}

// reminderRows returns the rows that trigger an expiry warning for a new certificate.
func reminderRows(authority string, c policy.Certificate, r *issuedRecord) ([]*state.Put, error) {
	// A swarm renews the certificates of its nodes, and a non-renewable certificate is meant to
	// expire.
	renewed := r.Renewable != nil && *r.Renewable || r.Via == viaACME
	if r.NotAfter.Sub(r.NotBefore) < minReminderLifetime || r.Profile == profileSwarmNode || !renewed {
		return nil, nil
	}
	row, err := putJSON(reminderKey(c, warnFrom(r)), reminderRecord{authority, r.NotAfter})
	if err != nil || r.RenewalChain != "" {
		return []*state.Put{row}, err
	}
	latest, err := putJSON(latestKey(c.Issuer, r), latestRecord{c.Serial, r.NotAfter})
	return []*state.Put{row, latest}, err
}

// ChainReminders returns the spans of the reminders in the renewal chain of a certificate, which is
// named as ISSUER/SERIAL. Deleting them ends the warnings for a holder that no longer renews.
func ChainReminders(value func(key []byte) ([]byte, error), certificate string) (spans []storage.Span, err error) {
	load := func(key []byte, v any) error {
		row, err := value(key)
		if err != nil || row == nil {
			return err
		}
		return caspace.Decode(&mvcc.KV{Key: key, Value: row}, v)
	}
	c := parseName(certificate)
	var r issuedRecord
	var chain renewalChainRecord
	if err := load(issuedKey(c.Issuer, c.Serial), &r); err != nil {
		return nil, err
	}
	if err := load(renewalChainKey(renewalChainOf(c, &r)), &chain); err != nil {
		return nil, err
	}
	for _, live := range append(chain.Live, liveCertificate{Issuer: c.Issuer, Serial: c.Serial}) {
		var r issuedRecord
		if err := load(issuedKey(live.Issuer, live.Serial), &r); err != nil {
			return nil, err
		}
		spans = append(spans, storage.KeySpan(reminderKey(policy.Certificate{Issuer: live.Issuer, Serial: live.Serial}, warnFrom(&r))))
	}
	return spans, nil
}

// dueReminderSpan returns the span of the reminders that are due at the given time.
func dueReminderSpan(now time.Time) storage.Span {
	return storage.Span{Start: []byte(caspace.ReminderRows), End: fmt.Appendf(nil, "%s%012x", caspace.ReminderRows, max(now.Unix(), 0))}
}

// Expirations reports certificates that expire soon and need an admin's attention.
type Expirations struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records
	uses      *Usage

	pruned struct { // used only by Maintain
		at   time.Time // time of the last run of pruneReminders
		last []byte    // last key examined; nil starts a new pass
	}
}

// pruneReminders deletes the reminders of certificates that were renewed, superseded or revoked,
// that expired long ago, or whose agent has left. Each call examines one page.
func (en *Expirations) pruneReminders(ctx context.Context) error {
	now := en.o.Now()
	span := dueReminderSpan(now)
	if en.pruned.last != nil {
		span.Start = append(bytes.Clone(en.pruned.last), 0)
	} else if now.Sub(en.pruned.at).Abs() < reminderPruneInterval {
		return nil
	}
	en.pruned.at, en.pruned.last = now, nil
	if bytes.Compare(span.Start, span.End) >= 0 { // the clock moved backwards
		return nil
	}
	page, err := en.space.Range(ctx, mvcc.Query{Span: span, Limit: reminderPage, NoCount: true}, true)
	if err != nil {
		return err
	}
	var old []*mvcc.KV
	for i := range page.KVs {
		kv := &page.KVs[i]
		needed, err := en.needsAttention(ctx, kv)
		if err != nil {
			return err
		}
		if !needed {
			old = append(old, kv)
		}
	}
	if page.More {
		en.pruned.last = page.KVs[len(page.KVs)-1].Key
	}
	return en.remove(ctx, old)
}

func parseReminder(kv *mvcc.KV) (c policy.Certificate, r reminderRecord, err error) {
	parts := strings.Split(string(kv.Key), "/")
	if err = json.Unmarshal(kv.Value, &r); err != nil || len(parts) != 4 {
		return c, r, fmt.Errorf("read row %s: %w", kv.Key, errors.Join(err, pkitypes.ErrNoSuchCertificate))
	}
	return policy.Certificate{Issuer: parts[2], Serial: parts[3]}, r, nil
}

// needsAttention reports whether an expiring certificate should still be reported.
func (en *Expirations) needsAttention(ctx context.Context, kv *mvcc.KV) (bool, error) {
	c, e, err := parseReminder(kv)
	if err != nil || en.o.Now().After(e.NotAfter.Add(remindAfterExpiry)) {
		return false, err
	}
	revoked, err := en.space.Get(ctx, state.RevokedKey(c), true)
	if err != nil || revoked != nil {
		return false, err
	}
	record, err := en.records.issued(ctx, c, true)
	if errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if left, err := en.agentHasLeft(ctx, e.Authority, record); err != nil || left {
		return false, err
	}
	chain, err := en.records.chain(ctx, renewalChainOf(c, record), true)
	if err != nil || chain.Ended {
		return false, err
	}
	if renewed, err := en.renewed(ctx, c, e.NotAfter, chain); err != nil || renewed {
		return false, err
	}
	replaced, err := en.replaced(ctx, c, record)
	return err == nil && !replaced, err
}

// renewed reports whether the chain of c contains a later certificate that is not revoked and does
// not expire more than certindex.RenewalSlack before c. An earlier certificate does not count, because the
// holder has replaced it.
func (en *Expirations) renewed(ctx context.Context, c policy.Certificate, notAfter time.Time, chain *renewalChainRecord) (bool, error) {
	own, err := en.records.sequence(ctx, c)
	if err != nil {
		return false, err
	}
	for _, live := range slices.Backward(chain.Live) {
		if notAfter.Sub(live.NotAfter) > certindex.RenewalSlack {
			continue
		}
		other := policy.Certificate{Issuer: live.Issuer, Serial: live.Serial}
		its, err := en.records.sequence(ctx, other)
		if err != nil {
			return false, err
		}
		if its.Compare(own) <= 0 {
			continue
		}
		if revoked, err := en.space.Get(ctx, state.RevokedKey(other), true); err != nil || revoked == nil {
			return err == nil, err
		}
	}
	return false, nil
}

// replaced reports whether c is superseded by the newest certificate that an admin has issued for
// the same names. That certificate must begin another chain, and must be unrevoked or renewed.
func (en *Expirations) replaced(ctx context.Context, c policy.Certificate, r *issuedRecord) (bool, error) {
	var latest latestRecord
	if revision, err := en.space.Load(ctx, latestKey(c.Issuer, r), true, &latest); err != nil || revision == 0 {
		return false, err
	}
	// Several hosts may have certificates for the same names that were issued on the same day. A
	// certificate therefore counts as superseded only if the newest certificate outlives it by more
	// than the warning period.
	other := policy.Certificate{Issuer: c.Issuer, Serial: latest.Serial}
	if latest.NotAfter.Sub(r.NotAfter) <= r.NotAfter.Sub(warnFrom(r)) || nameText(other) == r.RenewalChain {
		return false, nil
	}
	if revoked, err := en.space.Get(ctx, state.RevokedKey(other), true); err != nil || revoked == nil {
		return err == nil, err
	}
	chain, err := en.records.chain(ctx, nameText(other), true)
	if err != nil {
		return false, err
	}
	return en.renewed(ctx, other, latest.NotAfter, chain)
}

// ExpiringSoon returns up to limit certificates that an admin should renew, ordered by the time at
// which their reminders became due, and the total count. It reads this member's local state.
func (en *Expirations) ExpiringSoon(ctx context.Context, limit int64) (list []pkitypes.ExpiringCertificate, count int64, err error) {
	if en.own.Root() == nil {
		return nil, 0, nil
	}
	page, err := en.space.Range(ctx, mvcc.Query{Span: dueReminderSpan(en.o.Now().Add(-reminderDelay)), Limit: limit}, true)
	if err != nil {
		return nil, 0, err
	}
	for i := range page.KVs {
		c, e, err := parseReminder(&page.KVs[i])
		if err != nil {
			return nil, 0, err
		}
		var r issuedRecord
		if _, err := en.space.Load(ctx, issuedKey(c.Issuer, c.Serial), true, &r); err != nil {
			return nil, 0, err
		}
		n, err := en.directory.lookup(ctx, e.Authority, true)
		if err != nil && !errors.Is(err, pkitypes.ErrNoSuchAuthority) {
			return nil, 0, err
		}
		over := err == nil && n.Ended != nil
		ungranted, err := en.ungrantedName(ctx, n, &r)
		if err != nil {
			return nil, 0, err
		}
		list = append(list, pkitypes.ExpiringCertificate{Authority: e.Authority, Over: over, UngrantedName: ungranted, Serial: c.Serial, Subject: r.DN, Names: r.Hosts, Profile: r.Profile, NotBefore: r.NotBefore, NotAfter: e.NotAfter, By: r.By})
	}
	return list, page.Count, nil
}
