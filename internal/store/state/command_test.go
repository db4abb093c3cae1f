package state

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// example is a valid command and its encoding in the log: number and body in hexadecimal. The encoding never changes.
type example struct {
	request Request
	form    string
}

// examples has every command. They are seeds of the fuzz targets too.
func examples() []example {
	key := storage.KeySpan([]byte("k"))
	return []example{
		{&Put{Space: mvcc.SpaceEtcd, Key: []byte("k"), Value: []byte("v")}, "010100016b0176"},
		{&Delete{Space: mvcc.SpaceEtcd, Span: key}, "020100046b00"},
		{&Txn{Space: mvcc.SpaceEtcd, Compare: []Compare{{Span: key, Number: 3}}, Success: []Op{{Delete: &Delete{Space: mvcc.SpaceEtcd, Span: key}}}}, "0301010000046b0006010300046b0000"},
		{&Compact{Space: mvcc.SpaceEtcd, Revision: 2}, "040104"},
		{&LeaseGrant{ID: 7, TTL: 60}, "050e78"},
		{&LeaseRevoke{IDs: []int64{7}}, "0600010e"},
		{&LeaseCheckpoint{Remaining: map[int64]int64{7: 30}}, "07010e3c"},
		{&AuthChange{Op: UserAdd, User: "u", Hash: []byte("h")}, "0803000175000168"},
		{&AlarmChange{Alarm: Alarm{Member: 2, Kind: AlarmNoSpace}}, "0900010000000000000002"},
		{&AlarmChange{Alarm: Alarm{Member: 2, Kind: AlarmNoSpace}, Cause: CauseDisk}, "090201000000000000000202"},
		{&MemberPublish{ID: 2, Name: "n", ClientURLs: []string{"https://c"}, FeatureLevel: 3}, "0a000000000000000203016e010968747470733a2f2f63"},
		{&RaiseLevel{Level: 3}, "0b03"},
		{&ConsulTxn{Ops: []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "k", Value: []byte("v")}}}}, "0c0b0101016b01760000000000"},
		{&Encrypted{Epoch: 9, Request: &Put{Space: mvcc.SpaceEtcd, Key: []byte("k"), Value: []byte("v")}}, "0d12010100016b0176"},
		{&MemberProgress{Members: []Progress{{Member: 2, Directory: 5, Index: 300, Term: 4}}}, "0e0100000000000000020000000000000005ac0204"},
		{&Login{Tokens: []LoginToken{{Hash: [32]byte{1}, User: "u", Revision: 3, Idle: 8}}}, "0f01010000000000000000000000000000000000000000000000000000000000000001750308"},
		{&ConsulRestore{Ops: []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "k", Value: []byte("v"), LockIndex: 2}}}}, "100b0101016b01760000020000"},
		{accessChange(access.Delete, access.Named(access.KindSubject, "s")), "120d00010300070173000000000000"},
		{&ConsulRestore{ACLs: &access.Change{Ops: []access.Op{{Verb: access.Clear}}}}, "130100050001090000"},
		{&AdvanceRevisions{Time: 2}, "1404"},
		{&Compact{Space: mvcc.SpaceEtcd, Revision: 2, Guarded: true, Holds: 3}, "15010406"},
		{&SetReadOnly{Guarded: true, Successor: "s"}, "11020173"},
		{&SetReadOnly{On: true, Successor: "s"}, "11010173"},
	}
}

// TestCommands finds the missing parts of a command: its line in decoder.request, its example, its row in docs/formats/command.md.
func TestCommands(t *testing.T) {
	described, err := os.ReadFile("../../../docs/formats/command.md")
	if err != nil {
		t.Fatal(err)
	}
	shown := map[reflect.Type]bool{}
	for _, e := range examples() {
		shown[reflect.TypeOf(e.request)] = true
		checkExample(t, e)
	}
	declared := declaredCommands(t)
	for n := range 256 {
		d := decoder{remaining: 1}
		d.B = []byte{byte(n)}
		r := d.request()
		if r == nil {
			continue
		}
		name := reflect.TypeOf(r).Elem().Name()
		delete(declared, name)
		if int(r.kind()) != n {
			t.Errorf("%s has the number %d and is read as %d", name, r.kind(), n)
		}
		if r.level() < FirstLevel || r.level() > MaxLevel {
			t.Errorf("%s belongs to level %d", name, r.level())
		}
		if !shown[reflect.TypeOf(r)] {
			t.Errorf("%s has no example in command_test.go", name)
		}
		if row := fmt.Sprintf("\n| %d | %d | %s |", n, r.level(), name); !strings.Contains(string(described), row) {
			t.Errorf("docs/formats/command.md has no row that begins with %q", row[1:])
		}
	}
	for name := range declared {
		t.Errorf("%s has no line in decoder.request: no member could read it", name)
	}
}

// declaredCommands returns the names of the types that have a number in the log.
func declaredCommands(t *testing.T) map[string]bool {
	t.Helper()
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := map[string]bool{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)^func \((?:\w+ )?\*?(\w+)\) kind\(\)`).FindAllSubmatch(text, -1) {
			declared[string(m[1])] = true
		}
	}
	return declared
}

// checkExample checks what holds for every command.
func checkExample(t *testing.T, e example) {
	t.Helper()
	b, err := appendRequest(nil, e.request)
	if err != nil {
		t.Fatal(err)
	}
	if form := fmt.Sprintf("%x", b); form != e.form {
		t.Errorf("%T is %q in the log, not %q", e.request, form, e.form)
	}
	if len(b)+2 > Size(e.request) {
		t.Errorf("%T takes %d bytes, Size says %d", e.request, len(b)+2, Size(e.request))
	}
	d := decoder{remaining: 1}
	d.B = b
	if r := d.request(); !d.Done() || !reflect.DeepEqual(r, e.request) {
		t.Errorf("%+v came back as %+v", e.request, r)
	}
	if Name(e.request) == "" {
		t.Errorf("%T has no name for the audit record", e.request)
	}
	if err := Validate(e.request); err != nil {
		t.Errorf("%T: %v", e.request, err)
	}
	m := newBench(t).machine
	if m.Authorize(policy.Principal{}, e.request) == nil {
		t.Errorf("nobody may ask for %T", e.request)
	}
	if err := m.Authorize(policy.NewSystem("x"), e.request); err != nil {
		t.Errorf("the system may not ask for %T: %v", e.request, err)
	}
}

// TestKeysOfClients: Put, Delete and Txn alone write keys that a client names. Core encrypts the values of no other command
// (encryptRequest), and enters the keys of no other into the audit log (dataAudit.noteCall).
func TestKeysOfClients(t *testing.T) {
	b := encryptedBench(t)
	b.must(&RaiseLevel{Level: MaxLevel})
	inForce := declare(b, 1, configText("key1"))
	for _, e := range examples() {
		if r := b.do(policy.NewSystem("x"), &Encrypted{Epoch: inForce.Epoch, Request: etcdPut("k", "v")}); r.Err != nil {
			t.Fatal(r.Err)
		}
		out := b.apply(b.encode(Call{policy.NewSystem("x"), e.request}))
		if _, ok := e.request.(*Delete); !ok && len(out.Events[mvcc.SpaceEtcd]) > 0 {
			t.Errorf("%T writes %+v", e.request, out.Events[mvcc.SpaceEtcd])
		}
	}
}

// seeds returns a batch of each example, asked for by the system and by a client.
func seeds(t testing.TB) [][]byte {
	var list [][]byte
	for _, e := range examples() {
		data, err := EncodeBatch(Proposal{Member: 1, Boot: 1, Seq: 1}, []Call{{policy.NewSystem("x"), e.request}, {policy.NewAnonymous(), e.request}})
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, data)
	}
	return list
}
