package consulfile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const room = 1 << 20

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// foreign is a snapshot that Consul 1.7.3 has saved.
func foreign(t testing.TB) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/consul-1.7.3.snap")
	check(t, err)
	return data
}

func source(ops []catalog.Op) Source {
	return Source{Index: 70, Term: 3, Time: time.UnixMilli(1e12), Each: func(f func(*catalog.Op) error) error {
		for i := range ops {
			if err := f(&ops[i]); err != nil {
				return err
			}
		}
		return nil
	}}
}

func written(t testing.TB, ops []catalog.Op) []byte {
	t.Helper()
	var out bytes.Buffer
	check(t, Write(&out, source(ops)))
	return out.Bytes()
}

// everything has each field that goes through a snapshot.
func everything() []catalog.Op {
	service := &catalog.Service{
		Node: "n", ID: "web1", Name: "web", Tags: []string{"a", "b"}, Address: "10.0.0.2", SocketPath: "/s", Port: 80, Meta: map[string]string{"k": "v"},
		TaggedAddresses: map[string]catalog.Address{"lan": {Address: "10.0.0.3", Port: 81}}, Weights: catalog.Weights{Passing: 3, Warning: 2}, EnableTagOverride: true,
	}
	return []catalog.Op{
		{Verb: catalog.NodeSet, Node: &catalog.Node{ID: "6a3ac0d1-0000-0000-0000-000000000001", Name: "n", Address: "10.0.0.1", Datacenter: "dc1",
			TaggedAddresses: map[string]string{"wan": "1.2.3.4"}, Meta: map[string]string{"rack": "7"}}},
		{Verb: catalog.ServiceSet, Service: service},
		{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "n", ID: "up", Name: "is up", Status: catalog.Warning, Notes: "note", Output: strings.Repeat("o", 300), ServiceID: "web1",
			Type: "http", Interval: "10s", Timeout: "1s", ExposedPort: 21500,
			Definition: []byte(`{"HTTP":"http://10.0.0.1/","Header":{"X-A":["b","c"]},"Interval":"10s","ScriptArgs":["a"],"TLSSkipVerify":true}`)}},
		{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "other"}},
		{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: "6a3ac0d1-0000-0000-0000-000000000002", Name: "me", Node: "n", LockDelay: 15e9, Behavior: "delete", TTL: "30s",
			NodeChecks: []string{"serfHealth"}, ServiceChecks: []catalog.ServiceCheck{{ID: "up"}}}},
		{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "a", Value: []byte{0, 0xff}, Flags: 1 << 63, Session: "6a3ac0d1-0000-0000-0000-000000000002", LockIndex: 9}},
		{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "long", Value: bytes.Repeat([]byte("x"), 100_000)}},
	}
}

func TestRoundTrip(t *testing.T) {
	want := everything()
	s, err := Read(bytes.NewReader(written(t, want)), room)
	check(t, err)
	if len(s.Ops) != len(want) {
		t.Fatalf("%d operations, want %d", len(s.Ops), len(want))
	}
	for i := range want {
		if !reflect.DeepEqual(s.Ops[i], want[i]) {
			got, _ := json.Marshal(s.Ops[i])
			wanted, _ := json.Marshal(want[i])
			t.Errorf("operation %d is\n%s, want\n%s", i, got, wanted)
		}
	}
	if s.Meta.Index != 70 || s.Meta.Term != 3 || s.Meta.ID != "3-70-1000000000000" || len(s.Skipped) != 0 {
		t.Errorf("%+v, left out %v", s.Meta, s.Skipped)
	}
}

// TestForeign reads what a real Consul has written.
func TestForeign(t *testing.T) {
	s, err := Read(bytes.NewReader(foreign(t)), room)
	check(t, err)
	var got []string
	for _, op := range s.Ops {
		switch {
		case op.Node != nil:
			got = append(got, "node "+op.Node.Name+" "+op.Node.Address)
		case op.Service != nil:
			got = append(got, fmt.Sprintf("service %s/%s %s:%d %v %v", op.Service.Node, op.Service.ID, op.Service.Name, op.Service.Port, op.Service.Tags, op.Service.TaggedAddresses))
		case op.Check != nil:
			got = append(got, fmt.Sprintf("check %s/%s %s %s %s", op.Check.Node, op.Check.ID, op.Check.ServiceID, op.Check.Status, op.Check.Definition))
		case op.Session != nil:
			got = append(got, fmt.Sprintf("session %s %s %d %s %v", op.Session.Name, op.Session.Node, op.Session.LockDelay, op.Session.TTL, op.Session.NodeChecks))
		case op.Pair != nil:
			got = append(got, fmt.Sprintf("pair %s=%s %d held %v %d", op.Pair.Key, op.Pair.Value, op.Pair.Flags, op.Pair.Session != "", op.Pair.LockIndex))
		}
	}
	want := `node ext 10.1.1.1
service ext/db db:5432 [] map[]
check ext/up db passing {"HTTP":"http://10.1.1.1/","Header":{"X-A":["b"]},"Interval":"7s","TLSSkipVerify":true}
node old1 127.0.0.1
service old1/consul consul:28300 [] map[]
service old1/web1 web:80 [a b] map[lan:{10.0.0.1 81}]
check old1/serfHealth  passing 
check old1/service:web1 web1 passing 
session me old1 5000000000 3600s [serfHealth]
pair app/a=hello 0 held false 0
pair app/empty= 42 held false 0
pair lock=held 0 held true 1`
	if strings.Join(got, "\n") != want {
		t.Errorf("there is\n%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
	if left := fmt.Sprint(s.Skipped); left != "map[mesh service checks:1 mesh service sessions:1 mesh services:1 prepared queries:1]" {
		t.Errorf("left out %s", left)
	}
}

// TestNewerForeign does the same with what Consul 1.14.11 has written.
func TestNewerForeign(t *testing.T) {
	data, err := os.ReadFile("testdata/consul-1.14.11.snap")
	check(t, err)
	s, err := Read(bytes.NewReader(data), room)
	check(t, err)
	count := map[catalog.Verb]int{}
	for i := range s.Ops {
		count[s.Ops[i].Verb]++
	}
	want := map[catalog.Verb]int{catalog.NodeSet: 2, catalog.ServiceSet: 3, catalog.CheckSet: 3, catalog.SessionCreate: 1, catalog.KVSet: 2}
	if !reflect.DeepEqual(count, want) || len(s.Skipped) != 0 {
		t.Errorf("%v, want %v; left out %v", count, want, s.Skipped)
	}
}

// TestDamaged: every cut and every changed byte of a snapshot is refused, or changes nothing.
func TestDamaged(t *testing.T) {
	good := written(t, everything()[:6])
	want, err := Read(bytes.NewReader(good), room)
	check(t, err)
	for i := range good {
		for what, bad := range map[string][]byte{"cut": good[:i], "changed": append(append(bytes.Clone(good[:i]), good[i]^0x10), good[i+1:]...)} {
			s, err := Read(bytes.NewReader(bad), room)
			if err == nil && (what == "cut" || !reflect.DeepEqual(s, want)) {
				t.Errorf("%s at byte %d of %d: it was read", what, i, len(good))
			}
			var f *fault.Error
			if err != nil && (!errors.As(err, &f) || f.Kind == fault.Internal) {
				t.Errorf("%s at byte %d: %v", what, i, err)
			}
		}
	}
}

// packed is an archive with these files and right sums.
func packed(t testing.TB, files ...[2]string) []byte {
	t.Helper()
	var out bytes.Buffer
	zip := gzip.NewWriter(&out)
	archive := tar.NewWriter(zip)
	sums := ""
	for _, f := range files {
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(f[1])), f[0])
	}
	for _, f := range append(files, [2]string{sumsName, sums}) {
		check(t, archive.WriteHeader(&tar.Header{Name: f[0], Size: int64(len(f[1])), Mode: 0o600}))
		_, err := io.WriteString(archive, f[1])
		check(t, err)
	}
	check(t, errors.Join(archive.Close(), zip.Close()))
	return out.Bytes()
}

func TestRefused(t *testing.T) {
	head := string(appendUint(appendRaw(appendMap(nil, 1), "LastIndex"), 1))
	about := [2]string{metaName, "{}"}
	deep := head + "\x02" + strings.Repeat("\x91", 1000) + "\xc0"
	for what, x := range map[string]struct {
		data []byte
		text string
	}{
		"a file of etcd":        {[]byte("\x00\x00\x00\x00\x00\x00\x00\x00"), "gzip"},
		"a backup":              {[]byte("age-encryption.org/v1\n-> "), "`holdfast restore`"},
		"another archive":       {packed(t, [2]string{"etc/passwd", ""}), `contains the unexpected file "etc/passwd"`},
		"no state":              {packed(t, about), "does not contain state.bin"},
		"no metadata":           {packed(t, [2]string{stateName, head}), "does not contain meta.json"},
		"two states":            {packed(t, about, [2]string{stateName, head}, [2]string{stateName, head}), "contains state.bin twice"},
		"another kind":          {packed(t, about, [2]string{stateName, "hello"}), "missing header"},
		"half a record":         {packed(t, about, [2]string{stateName, head + "\x02\x81\xa3Key"}), "unexpected EOF"},
		"a number as a key":     {packed(t, about, [2]string{stateName, head + "\x02\x81\xa3Key\x01"}), "malformed record in table 2"},
		"a list as a record":    {packed(t, about, [2]string{stateName, head + "\x02\x90"}), "malformed record in table 2"},
		"a deep record":         {packed(t, about, [2]string{stateName, deep}), "depth exceeded"},
		"a length from nowhere": {packed(t, about, [2]string{stateName, head + "\x02\xdb\xff\xff\xff\xff"}), "too large"},
	} {
		s, err := Read(bytes.NewReader(x.data), room)
		if f := fault.From(err); err == nil || !strings.Contains(f.Reason+f.Hint, x.text) {
			t.Errorf("%s: %+v, %v (%s)", what, s, err, f.Hint)
		}
	}
	if _, err := Read(bytes.NewReader(written(t, everything())), 50_000); fault.From(err).Kind != fault.Exhausted {
		t.Errorf("above the limit: %v", err)
	}
}

func TestHostileRecordsAreRefusedCheaply(t *testing.T) {
	const head = "\x80\x02" // an empty header, and the table of KV entries
	for what, record := range map[string]string{
		"a string of 4 GiB":          "\xdb\xff\xff\xff\xff",
		"a string of 16 MiB":         "\xdb\x01\x00\x00\x00",
		"a time of 4 GiB":            "\xc9\xff\xff\xff\xff\xff",
		"an array of 4 Gi elements":  "\xdd\xff\xff\xff\xff",
		"nested maps without values": strings.Repeat("\xde\x20\x00\xa0", 30),
		"a million small maps":       "\xdd\x00\x10\x00\x00" + strings.Repeat("\x80", 1<<20),
		"a chain of extensions":      "\xdd\x00\x04\x00\x00" + strings.Repeat("\xc7\x00\x01", 1<<18),
		"an unused type":             "\xc1",
	} {
		c := &collector{skipped: map[string]int{}, left: room}
		from := strings.NewReader(head + record)
		var err error
		fuzztest.Bounded(t, 0, func() { err = c.read(from) })
		if err == nil {
			t.Errorf("%s was accepted, want an error", what)
		}
	}
}

func TestEveryTypeIsSkippedInUnknownFieldsAndTables(t *testing.T) {
	t.Parallel()
	x := func(n int) string { return strings.Repeat("x", n) }
	for _, value := range []string{
		"\x7f", "\xe0", "\x81\xa1k\x01", "\x92\x01\x02", "\xbf" + x(31), "\xc0", "\xc2", "\xc3",
		"\xc4\x01x", "\xc5\x01\x00" + x(256), "\xc6\x00\x00\x00\x01x",
		"\xc7\x01\x05x", "\xc8\x00\x01\x05x", "\xc9\x00\x00\x00\x01\x05x",
		"\xca" + x(4), "\xcb" + x(8),
		"\xcc" + x(1), "\xcd" + x(2), "\xce" + x(4), "\xcf" + x(8),
		"\xd0" + x(1), "\xd1" + x(2), "\xd2" + x(4), "\xd3" + x(8),
		"\xd4\x05" + x(1), "\xd5\x05" + x(2), "\xd6\xff" + x(4), "\xd7\x05" + x(8), "\xd8\x05" + x(16),
		"\xd9\x01x", "\xda\x00\x01x", "\xdb\x00\x00\x00\x01x",
		"\xdc\x00\x01\x01", "\xdd\x00\x00\x00\x01\x01", "\xde\x00\x01\xa1k\x01", "\xdf\x00\x00\x00\x01\xa1k\x01",
	} {
		records := "\x80" + "\x07" + value + "\x02\x82\xa3New" + value + "\xa3Key\xa1a" + "\x07" + value
		c := &collector{skipped: map[string]int{}, left: room}
		err := c.read(strings.NewReader(records))
		if err != nil || len(c.ops) != 1 || c.ops[0].Pair.Key != "a" || c.skipped["prepared queries"] != 2 {
			t.Errorf("%.8x: got %v, %v and skipped %v, want the entry a between two skipped records", value, c.ops, err, c.skipped)
		}
	}
}

// TestEmpty: a snapshot without anything is one all the same.
func TestEmpty(t *testing.T) {
	s, err := Read(bytes.NewReader(written(t, nil)), room)
	check(t, err)
	if len(s.Ops) != 0 {
		t.Errorf("%d operations", len(s.Ops))
	}
}

func state(t testing.TB, snapshot []byte) []byte {
	t.Helper()
	zip, err := gzip.NewReader(bytes.NewReader(snapshot))
	check(t, err)
	archive := tar.NewReader(zip)
	for {
		h, err := archive.Next()
		check(t, err)
		if h.Name == stateName {
			data, err := io.ReadAll(archive)
			check(t, err)
			return data
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(foreign(f))
	f.Add(written(f, everything()[:6]))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if len(data) > 64<<10 {
			return
		}
		if s, err := Read(bytes.NewReader(data), room); err == nil {
			again(t, s.Ops)
		}
	})
}

// FuzzState gives the records without the archive around them, whose sums no fuzzer gets right.
func FuzzState(f *testing.F) {
	f.Add(state(f, foreign(f)))
	f.Add(state(f, written(f, everything()[:6])))
	f.Add(state(f, saved(f, restored(f, everyACL()))))
	f.Fuzz(func(t *testing.T, data []byte) {
		c := &collector{skipped: map[string]int{}, left: room}
		var err error
		fuzztest.Bounded(t, len(data), func() { err = c.read(bytes.NewReader(data)) })
		if err == nil {
			again(t, c.ops)
			aclsAgain(t, c.acls)
		}
	})
}

// again checks that what was read is the same after it was written and read once more.
func again(t *testing.T, ops []catalog.Op) {
	t.Helper()
	for i := range ops {
		if !ops[i].Restores() {
			t.Fatalf("operation %d cannot be restored: %+v", i, ops[i])
		}
	}
	var out bytes.Buffer
	_, err := source(ops).state(&out)
	check(t, err)
	c := &collector{skipped: map[string]int{}, left: 16 * room}
	check(t, c.read(&out))
	if got, want := catalog.AppendOps(nil, c.ops), catalog.AppendOps(nil, ops); !bytes.Equal(got, want) {
		t.Fatalf("written and read again it is\n%q\nwas\n%q", got, want)
	}
}

func TestTimeOfSnapshot(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]time.Time{"2-19-1700000000123": time.UnixMilli(1700000000123), "backup": {}, "2-19": {}, "": {}} {
		if got := (Meta{ID: id}).Time(); !got.Equal(want) {
			t.Errorf("ID %q: got %v, want %v", id, got, want)
		}
	}
}
