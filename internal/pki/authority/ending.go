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

// This file finds the certificates that end soon and that nobody has renewed, among a million of others: each has a row whose key begins with the
// time from which on people should be told. The leader removes the rows of those that need nobody.

const (
	endingPrefix = "ending/"
	latestPrefix = "latest/"
	// shortLife is the life below which nobody is told: such certificates are for one job, or renewed by a program.
	shortLife = 7 * 24 * time.Hour
	// endedFor is how long people are told about a certificate that has ended.
	endedFor = 7 * 24 * time.Hour
	// endingWait gives the leader the time to look at a row before it is shown.
	endingWait = time.Minute
	endingPage = 200
	endingRest = 10 * time.Second // between two rounds
)

// endingRecord is the row of a certificate that people are told about when it ends.
type endingRecord struct {
	Authority string    `json:"authority"`
	NotAfter  time.Time `json:"notAfter"`
}

// latestRecord is the row of the newest certificate that an admin has issued for a profile and names: it replaces the ones before it.
type latestRecord struct {
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
}

// tellFrom returns from when on people are told that a certificate ends: a quarter of its life before, or 30 days if that is less, as for the
// members' own. One that was renewed is renewed by a program, which does so after two thirds: then a sixth.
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

// remind returns the rows by which people are told in time that a new certificate ends.
func remind(authority string, c policy.Certificate, r *issuedRecord) ([]*state.Put, error) {
	// A swarm renews its nodes' certificates itself, and what cannot be renewed ends as it was meant to.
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

// endingSpan returns the rows of certificates that people are told about at a time.
func endingSpan(now time.Time) storage.Span {
	return storage.Span{Start: []byte(endingPrefix), End: fmt.Appendf(nil, endingPrefix+"%012x", max(now.Unix(), 0))}
}

// Expirations tells which certificates end soon and need somebody to act.
type Expirations struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records

	tended struct { // only Maintain uses it
		at   time.Time // when tendEnding last worked
		last []byte    // the row where it goes on; nil: it begins again
	}
}

// tendEnding removes the rows of certificates that were renewed, replaced or revoked, or that ended long ago. Each call looks at one page.
func (en *Expirations) tendEnding(ctx context.Context) error {
	now := en.o.Now()
	span := endingSpan(now)
	if en.tended.last != nil {
		span.Start = append(bytes.Clone(en.tended.last), 0)
	} else if now.Sub(en.tended.at).Abs() < endingRest {
		return nil
	}
	en.tended.at, en.tended.last = now, nil
	if bytes.Compare(span.Start, span.End) >= 0 { // the clock went back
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
		return c, r, fmt.Errorf("the row %s: %w", kv.Key, errors.Join(err, pkitypes.ErrNoSuchCertificate))
	}
	return policy.Certificate{Issuer: parts[2], Serial: parts[3]}, r, nil
}

// needsSomebody reports whether a certificate that ends soon is still to be told about.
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
		return false, fmt.Errorf("the row %s: %w", kv.Key, err)
	}
	// Several hosts may have certificates for the same names from the same day. So a replacement ends later than the time of telling is long.
	return latest.NotAfter.Sub(e.NotAfter) <= e.NotAfter.Sub(tellFrom(record)), nil
}

// EndingSoon returns the certificates that people should renew, the one that was due first at the beginning, and how many there are. It reads the
// state that this member has applied.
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
				return nil, 0, fmt.Errorf("the row %s: %w", kv.Key, err)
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
