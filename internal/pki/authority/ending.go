package authority

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file finds certificates that expire soon and have not been renewed, without scanning all
// issued certificates. Each certificate has a reminder row whose key starts with the time at which
// warnings should begin. The leader deletes the reminders that need no action.

const (
	endingPrefix = "ending/"
	latestPrefix = "latest/"
	// shortLife is the minimum lifetime for which a reminder is written. Shorter certificates are
	// used for a single job or renewed automatically.
	shortLife = 7 * 24 * time.Hour
	// endedFor is how long a certificate is still reported after it has expired.
	endedFor = 7 * 24 * time.Hour
	// endingWait gives the leader time to check a reminder before it is reported.
	endingWait = time.Minute
	endingPage = 200
	endingRest = 10 * time.Second
)

// endingRecord is the row that triggers a warning when a certificate nears expiry.
type endingRecord struct {
	Authority string    `json:"authority"`
	NotAfter  time.Time `json:"notAfter"`
}

// latestRecord is the row that identifies the newest certificate that an admin has issued for a
// profile and a set of names. That certificate supersedes the earlier certificates.
type latestRecord struct {
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
}

// tellFrom returns the time at which expiry warnings for a certificate begin. This is a quarter of
// its lifetime before it expires, but at most 30 days, as for member certificates. A renewed
// certificate is assumed to be renewed automatically after two thirds of its lifetime, so its
// warnings begin when a sixth of the lifetime remains.
func tellFrom(r *issuedRecord) time.Time {
	life := r.NotAfter.Sub(r.NotBefore)
	if r.Line != "" {
		return r.NotAfter.Add(-life / 6)
	}
	return r.NotAfter.Add(-min(30*24*time.Hour, life/4))
}

func endingKey(c policy.Certificate, from time.Time) []byte {
	return fmt.Appendf(nil, endingPrefix+"%012x/%s/%s", from.Unix(), c.Issuer, c.Serial)
}

func latestKey(issuer string, r *issuedRecord) []byte {
	h := sha256.New()
	for _, part := range append([]string{r.Profile, r.DN}, r.Hosts...) {
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return []byte(latestPrefix + issuer + "/" + hex.EncodeToString(h.Sum(nil)))
}

// remind returns the rows that trigger an expiry warning for a new certificate.
func remind(authority string, c policy.Certificate, r *issuedRecord) ([]*state.Put, error) {
	// A swarm renews the certificates of its nodes, and a non-renewable certificate is meant to
	// expire.
	renewed := r.Renewable != nil && *r.Renewable || r.Via == viaACME
	if r.NotAfter.Sub(r.NotBefore) < shortLife || r.Profile == profileSwarmNode || !renewed {
		return nil, nil
	}
	row, err := putJSON(endingKey(c, tellFrom(r)), endingRecord{authority, r.NotAfter})
	if err != nil || r.Line != "" {
		return []*state.Put{row}, err
	}
	latest, err := putJSON(latestKey(c.Issuer, r), latestRecord{c.Serial, r.NotAfter})
	return []*state.Put{row, latest}, err
}

// endingSpan returns the span of the reminders that are due at the given time.
func endingSpan(now time.Time) storage.Span {
	return storage.Span{Start: []byte(endingPrefix), End: fmt.Appendf(nil, endingPrefix+"%012x", max(now.Unix(), 0))}
}

// Expirations reports certificates that expire soon and need an admin's attention.
type Expirations struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records

	tended struct { // used only by Maintain
		at   time.Time // time of the last run of pruneReminders
		last []byte    // last key examined; nil starts a new pass
	}
}

// tendEnding deletes the reminders of certificates that were renewed, superseded or revoked, or
// that expired long ago. Each call examines one page.
func (en *Expirations) tendEnding(ctx context.Context) error {
	now := en.o.Now()
	span := endingSpan(now)
	if en.tended.last != nil {
		span.Start = append(bytes.Clone(en.tended.last), 0)
	} else if now.Sub(en.tended.at).Abs() < endingRest {
		return nil
	}
	en.tended.at, en.tended.last = now, nil
	if bytes.Compare(span.Start, span.End) >= 0 { // the clock moved backwards
		return nil
	}
	page, err := en.o.Core.Range(ctx, en.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: span, Limit: endingPage, NoCount: true},
	})
	if err != nil {
		return err
	}
	var old []*mvcc.KV
	for i := range page.KVs {
		kv := &page.KVs[i]
		needed, err := en.needsSomebody(ctx, kv)
		if err != nil {
			return err
		}
		if !needed {
			old = append(old, kv)
		}
	}
	if page.More {
		en.tended.last = page.KVs[len(page.KVs)-1].Key
	}
	return en.remove(ctx, old)
}

func parseEnding(kv *mvcc.KV) (c policy.Certificate, r endingRecord, err error) {
	parts := strings.Split(string(kv.Key), "/")
	if err = json.Unmarshal(kv.Value, &r); err != nil || len(parts) != 4 {
		return c, r, fmt.Errorf("read row %s: %w", kv.Key, errors.Join(err, pkitypes.ErrNoSuchCertificate))
	}
	return policy.Certificate{Issuer: parts[2], Serial: parts[3]}, r, nil
}

// needsSomebody reports whether an expiring certificate should still be reported.
func (en *Expirations) needsSomebody(ctx context.Context, kv *mvcc.KV) (bool, error) {
	c, e, err := parseEnding(kv)
	if err != nil || en.o.Now().After(e.NotAfter.Add(endedFor)) {
		return false, err
	}
	revoked, err := en.look(ctx, state.RevokedKey(c), true)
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
	line, err := en.records.line(ctx, lineOf(c, record), true)
	if err != nil || line.Ended {
		return false, err
	}
	for _, other := range line.Live {
		if other.NotAfter.After(e.NotAfter) {
			return false, nil
		}
	}
	kv, err = en.look(ctx, latestKey(c.Issuer, record), true)
	if err != nil || kv == nil {
		return err == nil, err
	}
	var latest latestRecord
	if err := json.Unmarshal(kv.Value, &latest); err != nil {
		return false, fmt.Errorf("read row %s: %w", kv.Key, err)
	}
	// Several hosts may have certificates for the same names that were issued on the same day. A
	// certificate therefore counts as superseded only if the newest certificate outlives it by more
	// than the warning period.
	return latest.NotAfter.Sub(e.NotAfter) <= e.NotAfter.Sub(tellFrom(record)), nil
}

// EndingSoon returns up to limit certificates that an admin should renew, ordered by the time at
// which their reminders became due, and the total count. It reads this member's local state.
func (en *Expirations) EndingSoon(ctx context.Context, limit int64) (list []pkitypes.Ending, count int64, err error) {
	if en.own.Root() == nil {
		return nil, 0, nil
	}
	page, err := en.o.Core.Range(ctx, en.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: endingSpan(en.o.Now().Add(-endingWait)), Limit: limit},
	})
	if err != nil {
		return nil, 0, err
	}
	for i := range page.KVs {
		c, e, err := parseEnding(&page.KVs[i])
		if err != nil {
			return nil, 0, err
		}
		kv, err := en.look(ctx, issuedKey(c.Issuer, c.Serial), true)
		if err != nil {
			return nil, 0, err
		}
		var r issuedRecord
		if kv != nil {
			if err := json.Unmarshal(kv.Value, &r); err != nil {
				return nil, 0, fmt.Errorf("read row %s: %w", kv.Key, err)
			}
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
		list = append(list, pkitypes.Ending{Authority: e.Authority, Over: over, UngrantedName: ungranted, IssuedInfo: pkitypes.IssuedInfo{Serial: c.Serial, Subject: r.DN, Names: r.Hosts, Profile: r.Profile, NotBefore: r.NotBefore, NotAfter: e.NotAfter, By: r.By}})
	}
	return list, page.Count, nil
}
