package securitycmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestLogShowsWhatIsRefused: requests that are in the log but not applied must be marked. etcd's robustness suite replays the log: one additional
// write, from a member that was removed just before, would make its check fail.
func TestLogShowsWhatIsRefused(t *testing.T) {
	t.Parallel()
	put := func(member, seq uint64, keys ...string) []byte {
		var calls []state.Call
		for _, k := range keys {
			calls = append(calls, state.Call{Request: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(k)}})
		}
		data, err := state.EncodeBatch(state.Proposal{Member: member, Boot: 9, Seq: seq}, calls)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	remove, err := state.EncodeConf(state.ConfCommand{Proposal: state.Proposal{Member: 1, Boot: 9, Seq: 2}, Change: state.ConfChange{Op: state.ConfRemove, Member: state.Member{ID: 2}}})
	if err != nil {
		t.Fatal(err)
	}
	log := []replica.Logged{
		{Index: 1, Missing: 4},
		{Index: 5, Data: put(1, 1, "a", "b")},
		{Index: 6, Data: put(2, 1, "c")},
		{Index: 7, Data: put(1, 1, "a", "b")},
		{Index: 8, Conf: remove},
		{Index: 9, Data: put(2, 2, "d")},
		{Index: 10, Data: put(1, 3, "e")},
		{Index: 11},
	}
	for _, format := range []string{"json", "etcd-requests"} {
		var out bytes.Buffer
		p := &logPrinter{enc: json.NewEncoder(&out), seen: map[state.Proposal]bool{}, removed: map[uint64]bool{}}
		for _, e := range log {
			f := p.requests
			if format == "etcd-requests" {
				f = p.entry
			}
			if err := f(e); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for line := range strings.Lines(out.String()) {
			var l struct {
				Index, Missing uint64
				Refused        string
				Requests       [][]byte
			}
			if err := json.Unmarshal([]byte(line), &l); err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprintf("%d %d %s %d", l.Index, l.Missing, l.Refused, len(l.Requests)))
		}
		want := []string{"1 4  0", "5 0  2", "6 0  1", "7 0 duplicate 2", "8 0  0", "9 0 removed member 1", "10 0  1", "11 0  0"}
		if format == "json" {
			want = []string{"1 4  0", "5 0  0", "5 0  0", "6 0  0", "7 0 duplicate 0", "7 0 duplicate 0", "8 0  0", "9 0 removed member 0", "10 0  0", "11 0  0"}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s:\n%q, want\n%q", format, got, want)
		}
	}
}

func TestLogOmitsACLSecrets(t *testing.T) {
	t.Parallel()
	change := access.Change{Ops: []access.Op{
		{Verb: access.Import, Object: &access.Token{AccessorID: "the-accessor", SecretID: "hidden-1"}},
		{Verb: access.Import, Object: &access.AuthMethod{Name: "the-method", Config: `{"ServiceAccountJWT":"hidden-2"}`}},
	}}
	calls := []state.Call{{Request: &state.AccessChange{Change: change}}, {Request: &state.ConsulRestore{ACLs: &change}}}
	data, err := state.EncodeBatch(state.Proposal{Member: 1, Boot: 1, Seq: 1}, calls)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	p := &logPrinter{enc: json.NewEncoder(&out), seen: map[state.Proposal]bool{}}
	e := replica.Logged{Index: 1, Data: data}
	if err := errors.Join(p.requests(e), p.entry(e)); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); strings.Contains(text, "hidden") || strings.Count(text, "the-accessor") != 2 || !strings.Contains(text, `["AccessChange","ConsulRestore"]`) {
		t.Error(text)
	}
}
