package restore

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testSystem() policy.Principal { return policy.NewSystem("test") }

func memoryEngine(t testing.TB) *storage.Engine {
	e, err := storage.OpenInMemory(storage.Options{Split: mvcc.Split, Logger: slog.New(slog.DiscardHandler)})
	check(t, err)
	t.Cleanup(func() { check(t, e.Close()) })
	return e
}

func openMachine(t testing.TB, e *storage.Engine) *state.Machine {
	m, err := state.Open(e, state.Options{})
	check(t, err)
	t.Cleanup(func() { check(t, m.Close()) })
	return m
}

// former is a cluster that is going to be restored.
type former struct {
	t      testing.TB
	m      *state.Machine
	keys   *seal.Boxes
	issuer string
	term   uint64
	clock  *int64             // shared with the clusters that are copied from it
	log    []backupfile.Entry // since the moment

	moment  []byte // its full backup
	index   uint64
	secrets []byte
}

func newFormer(t testing.TB) *former {
	e := memoryEngine(t)
	check(t, state.Bootstrap(e, 1, []state.Member{{ID: 1, PeerURLs: []string{"https://one"}}}, state.MaxLevel, true))
	keys, err := seal.NewBoxes(bytes.Repeat([]byte{1}, 32))
	check(t, err)
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	cert := testca.Sign(t, &x509.Certificate{SerialNumber: big.NewInt(1)}, key, nil).Cert
	f := &former{t: t, m: openMachine(t, e), keys: keys, issuer: certs.KeyDigest(cert), term: 1, clock: new(int64)}
	f.put("root/client", string(cert.Raw))
	return f
}

func (f *former) do(requests ...state.Request) {
	f.t.Helper()
	var calls []state.Call
	for _, r := range requests {
		calls = append(calls, state.Call{Who: testSystem(), Request: r})
	}
	index := f.m.Applied() + 1
	data, err := state.EncodeBatch(state.Proposal{Member: 1, Boot: 1, Seq: index}, calls)
	check(f.t, err)
	*f.clock++
	state.StampBatch(data, *f.clock)
	out, err := f.m.Apply([]state.Entry{{Index: index, Term: f.term, Data: data}})
	check(f.t, err)
	for _, r := range out.Batches[0].Results {
		check(f.t, r.Err)
	}
	f.log = append(f.log, backupfile.Entry{Index: index, Term: f.term, Data: data})
}

// txn returns a transaction that writes pairs of keys and values; the value "-" deletes. ISSUER in
// either stands for the cluster's issuer.
func (f *former) txn(pairs ...string) *state.Txn {
	txn := &state.Txn{Space: mvcc.SpaceCA}
	for pair := range slices.Chunk(pairs, 2) {
		key := []byte(f.expand(pair[0]))
		op := state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: key, Value: []byte(f.expand(pair[1]))}}
		if pair[1] == "-" {
			op = state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(key)}}
		}
		txn.Success = append(txn.Success, op)
	}
	return txn
}

func (f *former) expand(s string) string { return strings.ReplaceAll(s, "ISSUER", f.issuer) }

func (f *former) put(pairs ...string) {
	if len(pairs) > 0 {
		f.do(f.txn(pairs...))
	}
}

// unchanged makes txn depend on the present version of a row.
func (f *former) unchanged(key string, txn *state.Txn) *state.Txn {
	c := state.Compare{Span: storage.KeySpan([]byte(key)), Target: state.CompareMod}
	kvs, err := caspace.RowsOf(f.m)(c.Span)
	check(f.t, err)
	c.Number = kvs[0].ModRevision
	txn.Compare = append(txn.Compare, c)
	return txn
}

func (f *former) sealed(purpose, place, plain string) string {
	sealed, err := f.keys.Seal(purpose, place, []byte(plain))
	check(f.t, err)
	return string(sealed)
}

func (f *former) kmsKey(id string, number int) *state.Txn {
	return f.txn("secret/kms/"+id, f.sealed("kms key", "secret/kms/"+id, id), "kms/current", fmt.Sprintf(`{"id":%q,"number":%d}`, id, number))
}

func (f *former) fullBackup() []byte {
	s, err := f.m.NewSnapshot()
	check(f.t, err)
	var b bytes.Buffer
	check(f.t, s.Write(&b))
	check(f.t, s.Close())
	return b.Bytes()
}

// mark makes the present state the one that is restored.
func (f *former) mark() {
	f.moment, f.index, f.secrets, f.log = f.fullBackup(), f.m.Applied(), f.keys.Keys(), nil
}

// reader gives Carryover the files after the moment.
type reader func(*former, *Carryover)

func readLog(f *former, l *Carryover) {
	for _, e := range f.log {
		check(f.t, l.addEntry(e))
	}
}

func readFullBackup(f *former, l *Carryover) { check(f.t, l.addState(bytes.NewReader(f.fullBackup()))) }

func readAfterGap(f *former, l *Carryover) {
	for _, e := range f.log {
		e.Index++
		check(f.t, l.addEntry(e))
	}
}

func readers() map[string]reader {
	return map[string]reader{
		"log": readLog, "full backup": readFullBackup, "log after a gap": readAfterGap,
		"gap, then full backup": func(f *former, l *Carryover) {
			if len(f.log) > 1 {
				check(f.t, l.addEntry(f.log[len(f.log)-1]))
			}
			readFullBackup(f, l)
		},
		"all twice": func(f *former, l *Carryover) { readLog(f, l); readLog(f, l); readFullBackup(f, l); readLog(f, l) },
	}
}

type outcome struct {
	*Carried
	f      *former
	m      *state.Machine
	loaded *Loaded
}

func (f *former) restore(read reader, skip bool) outcome {
	f.t.Helper()
	e := memoryEngine(f.t)
	_, err := state.ReadSnapshot(bytes.NewReader(f.moment), e)
	check(f.t, err)
	loaded := &Loaded{Info: backupfile.Info{Index: f.index}, Secrets: backupfile.Secrets{Cluster: f.secrets}}
	l := newCarryover(e, loaded)
	_, err = loaded.AddSecrets(backupfile.Secrets{Cluster: f.keys.Keys()})
	check(f.t, err)
	read(f, l)
	check(f.t, l.finish())
	m := openMachine(f.t, e)
	carried, err := l.CarryOver(m, testSystem(), skip)
	check(f.t, err)
	return outcome{carried, f, m, loaded}
}

// want checks pairs of keys and values; "-" is a row that does not exist.
func (o outcome) want(pairs ...string) {
	o.f.t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		value, err := readRow(o.m.Space(mvcc.SpaceCA), o.m.Engine(), o.f.expand(pair[0]))
		check(o.f.t, err)
		if value == nil {
			value = []byte("-")
		}
		if string(value) != o.f.expand(pair[1]) {
			o.f.t.Errorf("%s is %q, want %q", pair[0], value, pair[1])
		}
	}
}

// commands returns what the report tells an admin to run, and the kinds that have no command.
func (o outcome) commands() string {
	var all []string
	for _, u := range o.Undone {
		all = append(all, cmp.Or(strings.Join(u.Commands, "; "), u.Kind))
	}
	return strings.Join(all, "; ")
}

func TestRowsMoveForward(t *testing.T) {
	t.Parallel()
	type rows = []string
	const (
		web      = `{"policy":{"profiles":["server"]}}`
		ended    = `{"ended":{"by":"ann","profiles":["server"]},"policy":{"profiles":[]}}`
		renewed  = `{"live":[{"issuer":"ISSUER","serial":"2","notAfter":"2030-01-01T00:00:00Z"}]}`
		rotation = `{"generation":%d,"phase":%q,"since":"2030-01-0%dT00:00:00Z"}`
	)
	for name, c := range map[string]struct {
		before, later, want rows
		skipped             rows // with skipRevocations; nil: as want
		commands            string
	}{
		"revocation of a later certificate": {
			later:   rows{"issued/ISSUER/1", "{}", "revoked/ISSUER/1", "{}", "granted/g/ISSUER/1", "", "of/01/ISSUER/1", ""},
			want:    rows{"issued/ISSUER/1", "{}", "revoked/ISSUER/1", "{}", "changed/ISSUER", "", "granted/g/ISSUER/1", "", "of/01/ISSUER/1", ""},
			skipped: rows{"issued/ISSUER/1", "{}", "revoked/ISSUER/1", "-"},
		},
		"first revocation stays": {before: rows{"revoked/ISSUER/1", "a"}, later: rows{"revoked/ISSUER/1", "b"}, want: rows{"revoked/ISSUER/1", "a"}},
		"later CA": {
			later: rows{"authority/web", web, "issued/ab/1", "{}"}, want: rows{"authority/web", "-", "issued/ab/1", "-"}, commands: "ca",
		},
		"rotated join secret": {
			before: rows{"join-secret/1", "{}"}, later: rows{"join-secret/1", `{"revoked":"then"}`, "join-secret/2", "{}"},
			want: rows{"join-secret/1", `{"revoked":"then"}`, "join-secret/2", "{}"}, skipped: rows{"join-secret/1", "{}"},
		},
		"join secret stays revoked": {before: rows{"join-secret/1", `{"revoked":1}`}, later: rows{"join-secret/1", "{}"}, want: rows{"join-secret/1", `{"revoked":1}`}},
		"removed member":            {later: rows{"kept-out/b", "{}"}, want: rows{"kept-out/b", "{}"}, skipped: rows{"kept-out/b", "-"}},
		"compromised key": {
			later: rows{"compromised/ab", ""}, want: rows{"compromised/ab", ""}, skipped: rows{"compromised/ab", "-"},
		},
		"key that was compromised before": {before: rows{"compromised/ab", ""}, later: rows{"compromised/ab", ""}, want: rows{"compromised/ab", ""}},
		"how a later certificate was obtained": {
			later: rows{"issued/ISSUER/1", `{"via":"acme","parent":"ISSUER/2"}`}, want: rows{"issued/ISSUER/1", `{"via":"acme","parent":"ISSUER/2"}`},
		},
		"revoked OIDC grant": {
			before: rows{"grant/g", `{"oidc":{"issuer":"i"}}`, "oidc/web/g", ""},
			later:  rows{"grant/g", `{"oidc":{"issuer":"i"},"revoked":"then","revokedBy":"ann"}`, "oidc/web/g", "-"},
			want:   rows{"grant/g", `{"oidc":{"issuer":"i"},"revoked":"then","revokedBy":"ann"}`}, skipped: rows{"grant/g", `{"oidc":{"issuer":"i"}}`, "oidc/web/g", ""},
		},
		"later OIDC grant": {later: rows{"grant/g", `{"to":"ci"}`, "oidc/web/g", ""}, want: rows{"grant/g", "-", "oidc/web/g", "-"}, commands: "grant"},
		"uses, hosts and spared admins": {
			before: rows{"used/grant/g", "a", "rotation/spared", "[1]"}, later: rows{"used/grant/g", "b", "host/ISSUER/1", "{}", "rotation/spared", "-"},
			want: rows{"used/grant/g", "a", "host/ISSUER/1", "-", "rotation/spared", "[1]"},
		},
		"revoked account": {
			before: rows{"acme/account/web/a", `{"key":1,"status":"valid"}`}, later: rows{"acme/account/web/a", `{"key":1,"status":"revoked"}`},
			want: rows{"acme/account/web/a", `{"key":1,"status":"revoked"}`}, skipped: rows{"acme/account/web/a", `{"key":1,"status":"valid"}`},
		},
		"revoked EAB key": {
			before: rows{"acme/external/web/k", `{"secret":"s"}`}, later: rows{"acme/external/web/k", `{"secret":"s","account":"revoked"}`},
			want: rows{"acme/external/web/k", `{"account":"revoked","secret":"s"}`},
		},
		"ended renewals": {
			before: rows{"line/ISSUER/1", renewed}, later: rows{"line/ISSUER/1", `{"ended":true}`},
			want: rows{"line/ISSUER/1", `{"ended":true}`}, skipped: rows{"line/ISSUER/1", renewed},
		},
		"compromise of ended renewals": {
			before: rows{"line/ISSUER/1", `{"ended":true}`}, later: rows{"line/ISSUER/1", `{"ended":true,"compromised":true}`},
			want: rows{"line/ISSUER/1", `{"ended":true,"compromised":true}`}, skipped: rows{"line/ISSUER/1", `{"ended":true}`},
		},
		"later renewal": {later: rows{"line/ISSUER/1", renewed}, want: rows{"line/ISSUER/1", renewed}},
		"grant": {
			before: rows{"grant/g", `{"uses":2}`}, later: rows{"grant/g", `{"uses":2,"used":1,"revoked":"then","revokedBy":"ann"}`},
			want: rows{"grant/g", `{"revoked":"then","revokedBy":"ann","used":1,"uses":2}`}, skipped: rows{"grant/g", `{"used":1,"uses":2}`},
		},
		"later revoked grant that a file can declare": {
			later: rows{"grant/g", `{"client":true,"revoked":"then"}`, "removed-name/shop", "{}", "withdrawn/subjects.shop/00", "{}"},
			want:  rows{"grant/g", `{"client":true,"revoked":"then"}`, "removed-name/shop", "{}", "withdrawn/subjects.shop/00", "{}"}, skipped: rows{"grant/g", "-", "removed-name/shop", "-", "withdrawn/subjects.shop/00", "-"},
		},
		"cutoffs": {
			before:  rows{"cutoff/admin/shop", `"2026-01-02T00:00:00Z"`, "cutoff/client/shop", `"2026-01-02T00:00:00Z"`},
			later:   rows{"cutoff/admin/shop", `"2026-01-01T00:00:00Z"`, "cutoff/client/shop", `"2026-01-03T00:00:00Z"`},
			want:    rows{"cutoff/admin/shop", `"2026-01-02T00:00:00Z"`, "cutoff/client/shop", `"2026-01-03T00:00:00Z"`},
			skipped: rows{"cutoff/client/shop", `"2026-01-02T00:00:00Z"`},
		},
		"narrowed grant": {
			before:  rows{"grant/g", `{"expires":"2031-01-01T00:00:00Z","limits":1,"oidc":1}`},
			later:   rows{"grant/g", `{"expires":"2030-01-01T00:00:00Z","limits":2,"oidc":2,"updated":1,"uses":3}`},
			want:    rows{"grant/g", `{"expires":"2030-01-01T00:00:00Z","limits":2,"oidc":2,"updated":1,"uses":3}`},
			skipped: rows{"grant/g", `{"expires":"2031-01-01T00:00:00Z","limits":1,"oidc":1}`},
		},
		"earlier version of a grant": {
			before: rows{"grant/g", `{"oidc":2,"updated":2}`}, later: rows{"grant/g", `{"oidc":1,"updated":1}`},
			want: rows{"grant/g", `{"oidc":2,"updated":2}`},
		},
		"later grant": {later: rows{"grant/g", `{"to":"ci"}`}, want: rows{"grant/g", "-"}, commands: "grant"},
		"deactivated account": {
			before: rows{"acme/account/web/a", `{"key":1,"status":"valid"}`}, later: rows{"acme/account/web/a", `{"key":1,"status":"deactivated"}`},
			want: rows{"acme/account/web/a", `{"key":1,"status":"deactivated"}`}, skipped: rows{"acme/account/web/a", `{"key":1,"status":"valid"}`},
		},
		"deleted account": {
			before: rows{"acme/account/web/a", "{}"}, later: rows{"acme/account/web/a", "-"},
			want: rows{"acme/account/web/a", "-"}, skipped: rows{"acme/account/web/a", "{}"},
		},
		"account key": {
			before: rows{"acme/account/web/a", `{"key":1}`}, later: rows{"acme/account/web/a", `{"key":2}`, "acme/key/web/2", `"a"`, "acme/key/web/3", `"b"`},
			want: rows{"acme/account/web/a", `{"key":2}`, "acme/key/web/2", `"a"`, "acme/key/web/3", "-"},
		},
		"EAB key": {
			before: rows{"acme/external/web/k", `{"secret":"old"}`}, later: rows{"acme/external/web/k", `{"secret":"new","account":"a"}`},
			want: rows{"acme/external/web/k", `{"account":"a","secret":"old"}`},
		},
		"swarm": {
			before: rows{"swarm/web/s", "{}", "swarm-node/web/n", "ISSUER/1"}, later: rows{"swarm/web/s", "-", "swarm-node/web/n", "ISSUER/2"},
			want: rows{"swarm/web/s", "-", "swarm-node/web/n", "ISSUER/2"}, skipped: rows{"swarm/web/s", "{}"},
		},
		"ended CA": {
			before: rows{"authority/web", web, "authority/web.next", web}, later: rows{"authority/web", ended},
			want: rows{"authority/web", ended, "authority/web.next", ended}, skipped: rows{"authority/web", web},
		},
		"settings": {
			before: rows{"authority/web", web, "est/web", `{"on":true}`}, later: rows{"authority/web", `{"policy":{"profiles":["client"]}}`, "est/web", `{"on":false}`},
			want: rows{"authority/web", web, "est/web", `{"on":true}`}, commands: "holdfast ca policy web; holdfast ca est web",
		},
		"CRL numbers": {
			before: rows{"crl/ISSUER", `{"number":3}`}, later: rows{"crl/ISSUER", `{"number":2000000}`, "delta/ISSUER", `{"number":2000001}`},
			want: rows{"crl/ISSUER", `{"number":3}`, "crl-floor/ISSUER", `{"number":2000001}`},
		},
		"two rotations": {
			later: rows{"rotation/ca", fmt.Sprintf(rotation, 2, "", 2)}, want: rows{"rotation/ca", "-"},
			commands: "holdfast rotate ca; holdfast rotate ca --apply; holdfast rotate ca --finish",
		},
		"finished rotation": {
			before: rows{"rotation/ca", fmt.Sprintf(rotation, 1, "applied", 1)}, later: rows{"rotation/ca", fmt.Sprintf(rotation, 1, "", 2)},
			commands: "holdfast rotate ca --finish",
		},
		"canceled rotation": {
			before: rows{"rotation/ca", fmt.Sprintf(rotation, 0, "staged", 1)}, later: rows{"rotation/ca", fmt.Sprintf(rotation, 0, "", 2)},
			commands: "holdfast rotate ca --cancel",
		},
		"tokens":        {later: rows{"token/cfssl/g", "{}"}, want: rows{"token/cfssl/g", "-"}},
		"malformed row": {later: rows{"line/ISSUER/1", "{", "revoked/ISSUER/1", "{}"}, want: rows{"line/ISSUER/1", "-"}, commands: "unreadable-row"},
		"unknown row":   {later: rows{"future/x", "{}"}, want: rows{"future/x", "-"}, commands: "unknown-row"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFormer(t)
			f.put(c.before...)
			f.mark()
			f.put(c.later...)
			for how, read := range readers() {
				t.Log(how)
				got := f.restore(read, false)
				if got.want(c.want...); got.commands() != c.commands || len(got.Skipped) > 0 {
					t.Errorf("the report has %q and skips %v, want %q", got.commands(), got.Skipped, c.commands)
				}
			}
			got := f.restore(readLog, true)
			if c.skipped == nil {
				got.want(c.want...)
			} else if got.want(c.skipped...); len(got.Skipped) == 0 {
				t.Error("the report does not say what was skipped")
			}
		})
	}
}

// TestKMSKeys has two rotations race, and then rotates the cluster secret and the key again.
func TestOnlyConfirmedReadmissionIsCarriedOver(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.put("kept-out/b", "{}")
	f.mark()
	f.do(f.unchanged("kept-out/b", f.txn("kept-out/b", "-")))
	f.restore(readLog, false).want("kept-out/b", "-")
	f.restore(readFullBackup, false).want("kept-out/b", "-")
	f.restore(readAfterGap, false).want("kept-out/b", "{}")
}

func TestKMSKeys(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(f.kmsKey("first", 1))
	f.mark()
	f.do(f.unchanged("kms/current", f.kmsKey("winner", 2)), f.unchanged("kms/current", f.kmsKey("loser", 2)))
	for how, read := range readers() {
		got := f.restore(read, true)
		if got.want("kms/current", `{"id":"winner","number":2}`); how != "log after a gap" {
			got.want("secret/kms/loser", "-")
		}
	}

	next, err := seal.NewBoxes(append(f.keys.Keys(), bytes.Repeat([]byte{2}, 32)...))
	check(t, err)
	previous := f.keys
	f.keys = next
	f.put("rotation/secret", fmt.Sprintf(`{"key":%q,"since":"2030-01-01T00:00:00Z","done":true}`, next.ActiveName()))
	f.do(f.kmsKey("third", 3))
	for how, read := range readers() {
		got := f.restore(read, false)
		got.want("kms/current", `{"id":"third","number":3}`, "rotation/secret", fmt.Sprintf(`{"key":%q,"since":"2030-01-01T00:00:00Z"}`, next.ActiveName()))
		if !bytes.Equal(got.loaded.Secrets.Cluster, next.Keys()) || got.commands() != "" {
			t.Errorf("%s: the later secret does not seal, or the report has %q", how, got.commands())
		}
	}

	f.keys = previous // no readable file has the later secret
	got := f.restore(readLog, false)
	got.want("kms/current", `{"id":"first","number":1}`, "secret/kms/third", "-", "rotation/secret", "-")
	if got.commands() != "holdfast rotate secret; holdfast rotate kms" {
		t.Errorf("the report has %q", got.commands())
	}
}

// TestBackupAndGossipKeys: only a key that is certain to have been in force is carried over.
func TestBackupAndGossipKeys(t *testing.T) {
	t.Parallel()
	code := func(id string) string { return fmt.Sprintf(`{"code":%q,"created":"2030-01-01T00:00:00Z"}`, id) }
	f := newFormer(t)
	old, next := f.sealed("gossip key", "gossip", "old"), f.sealed("gossip key", "gossip", "next")
	f.put(caspace.RecoveryRow, code("old"), caspace.PlainSignerRow, "old", "secret/gossip", old)
	f.mark()
	f.put("secret/gossip", f.sealed("gossip key", "gossip", "old"))
	if got := f.restore(readLog, false); len(got.Kept) > 0 {
		t.Errorf("a key that was only encrypted again counts as %v", got.Kept)
	}
	rotate := func(id string) *state.Txn {
		return f.unchanged(caspace.RecoveryRow, f.txn(caspace.RecoveryRow, code(id), caspace.PlainSignerRow, id, caspace.SignerSuccessionRow, id, "secret/gossip", next))
	}
	f.do(rotate("printed"), rotate("never printed"))
	for how, read := range readers() {
		got := f.restore(read, true)
		if how != "log after a gap" {
			got.want(caspace.RecoveryRow, code("printed"), caspace.PlainSignerRow, "printed", caspace.SignerSuccessionRow, "printed", "secret/gossip", next)
			continue
		}
		got.want(caspace.RecoveryRow, code("old"), caspace.PlainSignerRow, "old", caspace.SignerSuccessionRow, "-", "secret/gossip", old)
		if got.commands() != "holdfast rotate gossip; holdfast rotate backup" {
			t.Errorf("the report has %q", got.commands())
		}
	}
}

func TestFailedTransaction(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.put("grant/g", "{}")
	f.mark()
	f.do(f.unchanged("grant/g", f.txn("grant/g", `{"revoked":"then"}`)), f.unchanged("grant/g", f.txn("grant/g", `{"used":1}`, "revoked/ISSUER/1", "{}")))
	f.restore(readLog, false).want("grant/g", `{"revoked":"then"}`, "revoked/ISSUER/1", "-")
	// After a gap it counts, but takes no revocation back.
	f.restore(readAfterGap, false).want("grant/g", `{"revoked":"then","used":1}`)
}

// TestLogOfAnotherState: earlier releases wrote logs that continue another history without saying so.
func TestLogOfAnotherState(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.mark()
	f.put("changed/x", "")
	f.do(f.unchanged("changed/x", f.txn("revoked/ISSUER/1", "{}")))
	f.log[0].Data = nil
	f.restore(readLog, false).want("revoked/ISSUER/1", "{}")
}

// TestOtherHistory: what another history lacks was not deleted.
func TestOtherHistory(t *testing.T) {
	t.Parallel()
	f, other := newFormer(t), newFormer(t)
	for _, x := range []*former{f, other} {
		x.do(&state.AuthChange{Op: state.UserAdd, User: "both", NoPassword: true})
	}
	f.do(&state.AuthChange{Op: state.UserAdd, User: "own", NoPassword: true})
	f.put("swarm/web/s", "{}")
	f.mark()
	other.do(other.kmsKey("other", 1))
	other.mark()
	other.put("revoked/ISSUER/1", "{}")
	other.do(&state.AuthChange{Op: state.UserDelete, User: "both"})
	got := f.restore(func(_ *former, l *Carryover) {
		l.nextHistory()
		check(t, l.addState(bytes.NewReader(other.moment)))
		readLog(other, l)
	}, false)
	got.want("revoked/ISSUER/1", "{}", "kms/current", `{"id":"other","number":1}`, "swarm/web/s", "{}")
	if users := got.m.Auth().Users(); !slices.Equal(users, []string{"own"}) {
		t.Errorf("the users are %q", users)
	}
}

func TestUnverifiedFullBackup(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.mark()
	f.put("revoked/ISSUER/1", "{}")
	forged := errors.New("the signature is wrong")
	f.restore(func(f *former, l *Carryover) {
		if err := l.addState(io.MultiReader(bytes.NewReader(f.fullBackup()), iotest.ErrReader(forged))); !errors.Is(err, forged) {
			t.Errorf("got %v", err)
		}
	}, false).want("revoked/ISSUER/1", "-")
}

func TestAccessStaysRemoved(t *testing.T) {
	t.Parallel()
	permit := func(role, key string, write bool) *state.AuthChange {
		return &state.AuthChange{Op: state.RoleGrant, Role: role, Permission: state.Permission{Span: storage.KeySpan([]byte(key)), Read: true, Write: write}}
	}
	f := newFormer(t)
	for _, name := range []string{"ann", "bob", "eve"} {
		f.do(&state.AuthChange{Op: state.UserAdd, User: name, Hash: []byte("old")}, &state.AuthChange{Op: state.RoleAdd, Role: name},
			&state.AuthChange{Op: state.UserGrantRole, User: name, Role: name})
	}
	f.do(permit("ann", "narrowed", true), permit("ann", "revoked", true), permit("ann", "widened", false), &state.SetReadOnly{On: true})
	f.mark()
	revoke := permit("ann", "revoked", false)
	revoke.Op = state.RoleRevoke
	f.do(&state.SetReadOnly{}, revoke, permit("ann", "narrowed", false), permit("ann", "widened", true), permit("ann", "later", true),
		&state.AuthChange{Op: state.UserChangePassword, User: "ann", Hash: []byte("new")}, &state.AuthChange{Op: state.UserRevokeRole, User: "bob", Role: "bob"},
		&state.AuthChange{Op: state.UserDelete, User: "eve"}, &state.AuthChange{Op: state.RoleDelete, Role: "eve"},
		&state.AuthChange{Op: state.UserAdd, User: "later", NoPassword: true}, &state.AuthChange{Op: state.UserGrantRole, User: "bob", Role: "ann"})
	describe := func(v *state.AuthView) string {
		ann, _ := v.User("ann")
		bob, _ := v.User("bob")
		text := fmt.Sprintf("%v %v %s %v", v.Users(), v.Roles(), ann.PasswordHash(), bob.Roles)
		permissions, _ := v.Role("ann")
		for _, p := range permissions {
			text += fmt.Sprintf(" %s:%t", p.Span.Start, p.Write)
		}
		return text
	}
	for how, read := range readers() {
		if got := describe(f.restore(read, false).m.Auth()); got != "[ann bob] [ann bob] new [] narrowed:false widened:false" {
			t.Errorf("%s: %s", how, got)
		}
	}
	if got := describe(f.restore(readLog, true).m.Auth()); got != "[ann bob eve] [ann bob eve] old [bob] narrowed:true revoked:true widened:false" {
		t.Errorf("with revocations skipped: %s", got)
	}
}

func revokeMany(t testing.TB, n int) *former {
	f := newFormer(t)
	f.mark()
	for first := 0; first < n; first += 50 {
		var rows []string
		for i := first; i < first+50; i++ {
			rows = append(rows, fmt.Sprintf("revoked/ISSUER/%032x", i), `{"at":"2030-01-01T00:00:00Z","reason":1,"by":"admin"}`)
		}
		f.put(rows...)
	}
	return f
}

func TestManyRevocations(t *testing.T) {
	t.Parallel()
	const n = 20_000
	f := revokeMany(t, n)
	got := f.restore(readLog, false)
	page, err := got.m.Space(mvcc.SpaceCA).Read(got.m.Engine(), mvcc.Query{Span: caspace.Prefix("revoked/"), CountOnly: true})
	check(t, err)
	if entries := got.m.Applied() - f.index; page.Count != n || entries < 2 || got.Kept[0].Count != n || len(got.Kept[0].Names) != carryover.MaxNames {
		t.Errorf("%d revocations in %d entries; the report counts %d", page.Count, entries, got.Kept[0].Count)
	}
}

func BenchmarkRevocations(b *testing.B) {
	for _, n := range []int{25_000, 100_000, 1_000_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f := revokeMany(b, n)
			for b.Loop() {
				f.restore(readLog, false)
			}
		})
	}
}

func TestConsulKeyringIsCarriedOver(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.put("gossip-keyring", "old")
	f.mark()
	f.put("gossip-keyring", "next")
	f.restore(readLog, false).want("gossip-keyring", "next")
}
