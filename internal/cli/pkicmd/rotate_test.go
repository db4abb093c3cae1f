package pkicmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestPrintRotation(t *testing.T) {
	t.Parallel()
	since, until := time.Date(2026, 1, 2, 3, 4, 0, 0, time.Local), time.Now().Add(time.Hour)
	for _, c := range []struct {
		r    pkitypes.Rotation
		args []string
		want []string // one for each line
	}{
		{pkitypes.Rotation{}, nil, []string{"the cluster's own authority has never been rotated; to rotate it, run `holdfast rotate ca`"}},
		{pkitypes.Rotation{}, []string{"web"}, []string{"web has never been rotated; to rotate it, run `holdfast rotate ca web`"}},
		{pkitypes.Rotation{Since: &since}, []string{"web"}, []string{"web is not being replaced; certificates of the previous CA have been rejected since 2026-01-02 03:04"}},
		{
			pkitypes.Rotation{Since: &since, Phase: pkitypes.Staged, NewRoot: true, Waiting: []string{"two"}, Holders: 1, Until: &until}, nil,
			[]string{"staged since 2026-01-02 03:04 " + since.Local().Format("MST") + ": new keys for the root and the issuers", "waiting for these members to catch up: two", "already renewed: 1)", "; then run holdfast rotate ca --apply"},
		},
		{
			pkitypes.Rotation{Since: &since, Phase: pkitypes.Applied, Holders: 3, Until: &until}, []string{"web"},
			[]string{"applied since 2026-01-02 03:04 " + since.Local().Format("MST") + ": the new keys of web sign", "already renewed: 3)", "; then run holdfast rotate ca web --finish"},
		},
	} {
		var b strings.Builder
		if err := printRotation(&b, &c.r, c.args, "text"); err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSuffix(b.String(), "\n"), "\n")
		if !slices.EqualFunc(lines, c.want, strings.Contains) {
			t.Errorf("%+v %v: %q, want %q", c.r, c.args, lines, c.want)
		}
	}
}

func TestBeingReplaced(t *testing.T) {
	t.Parallel()
	all := []pkitypes.Info{
		{Name: "client", Mode: pkitypes.ModeRole}, {Name: "client.0", Mode: pkitypes.ModeRole}, {Name: "api", Mode: pkitypes.ModeInternal},
		{Name: "db", Mode: pkitypes.ModeInternal}, {Name: "db.next", Mode: pkitypes.ModeInternal},
		{Name: "web", Mode: pkitypes.ModeSelfSigned}, {Name: "web.3", Mode: pkitypes.ModeSelfSigned},
	}
	if names := pkitypes.Rotating(all); !slices.Equal(names, []string{"db", "web"}) {
		t.Errorf("%q", names)
	}
}

func TestFinishWaitsForMembers(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost && asked.Load() < 2:
			t.Error("the rotation was finished before the member had its new certificates")
			fallthrough
		case r.Method == http.MethodPost:
			io.WriteString(w, `{"generation":1}`)
		case asked.Add(1) < 2:
			io.WriteString(w, `{"generation":1,"phase":"applied","waiting":["m1"]}`)
		default:
			io.WriteString(w, `{"generation":1,"phase":"applied"}`)
		}
	}))
	defer member.Close()
	var out strings.Builder
	root := cmdutil.NewRoot(NewRotate())
	root.SetOut(&out)
	root.SetArgs([]string{"rotate", "ca", "--finish", "--endpoints", member.URL})
	if code := cmdutil.Execute(t.Context(), root, &out); code != 0 {
		t.Errorf("exit code %d: %s", code, out.String())
	}
}

// A member of an earlier release would rotate the key without the check that has refused it.
func TestRotateGossipRetriesOnSameMember(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) > 2 {
			io.WriteString(w, `{"agents":1}`)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, `{"kind":%d,"error":%q}`, fault.Unavailable, admintypes.ErrGossipIncomplete.Reason)
	}))
	defer member.Close()
	earlier := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		t.Error("the refused rotation was sent to another member")
		io.WriteString(w, `{"agents":1}`)
	}))
	defer earlier.Close()
	var out strings.Builder
	root := cmdutil.NewRoot(NewRotate())
	root.SetOut(&out)
	root.SetArgs([]string{"rotate", "gossip", "--endpoints", member.URL + "," + earlier.URL})
	if code := cmdutil.Execute(t.Context(), root, &out); code != 0 {
		t.Errorf("exit code %d: %s", code, out.String())
	}
}

func TestRotateGossipReportsUncheckedRecipients(t *testing.T) {
	t.Parallel()
	const earlier, current = `{"agents":1}`, `{"agents":1,"checked":true}`
	for _, c := range []struct{ output, text string }{
		{"text", "revoked hosts may have received the key"},
		{"json", `"checked": false`},
		{"json", `"byGossip": true`},
	} {
		for _, answer := range []string{earlier, current} {
			member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) }))
			t.Cleanup(member.Close)
			var out strings.Builder
			root := cmdutil.NewRoot(NewRotate())
			root.SetOut(&out)
			root.SetArgs([]string{"rotate", "gossip", "--endpoints", member.URL, "--output", c.output})
			code := cmdutil.Execute(t.Context(), root, &out)
			if want := answer == earlier; code != 0 || strings.Contains(out.String(), c.text) != want {
				t.Errorf("answer %s: want %q in the output: %t; got exit code %d: %s", answer, c.text, want, code, out.String())
			}
		}
	}
}

func TestUncheckedGossipRotationFailsIfAHostWasRevoked(t *testing.T) {
	t.Parallel()
	const revoked = `{"certificates":[{"subject":"web","revokedAt":"2027-01-01T00:00:00Z","reason":%q}]}`
	for _, c := range []struct {
		ca, certificates string
		fails            bool
	}{
		{"agent", `{"certificates":[{"subject":"web"}]}`, false},
		{"agent", fmt.Sprintf(revoked, "superseded"), false},
		{"client", fmt.Sprintf(revoked, "keyCompromise"), false},
		{"agent", fmt.Sprintf(revoked, "keyCompromise"), true},
		{"member.1", fmt.Sprintf(revoked, ""), true},
		{"agent", "unreadable", true},
	} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/certs") {
				io.WriteString(w, c.certificates)
				return
			}
			fmt.Fprintf(w, `{"agents":1,"authorities":[{"name":%q}]}`, c.ca)
		}))
		t.Cleanup(member.Close)
		for _, output := range []string{"text", "json"} {
			var out strings.Builder
			root := cmdutil.NewRoot(NewRotate())
			root.SetOut(&out)
			root.SetArgs([]string{"rotate", "gossip", "--endpoints", member.URL, "--output", output})
			if code := cmdutil.Execute(t.Context(), root, &out); (code != 0) != c.fails {
				t.Errorf("%+v: got exit code %d: %s", c, code, out.String())
			}
		}
	}
}

func TestRotateAllLeavesUncheckedGossipKeyToAdmin(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]string{`{"agents":1}`: outcomeManual, `{"agents":1,"checked":true}`: outcomeReplaced} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) }))
		t.Cleanup(member.Close)
		p := rotationPlan{t: &cmdutil.Target{Endpoints: member.URL}}
		if got, _, err := p.gossip(t.Context()); err != nil || got != want {
			t.Errorf("answer %s: got %q and %v, want %q", answer, got, err, want)
		}
	}
}

func TestRotateAllFailsBehindNewIssuers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		r             pkitypes.Rotation
		outcome, text string
	}{
		{pkitypes.Rotation{Phase: pkitypes.Applied}, outcomeFailed, "holdfast rotate ca --finish"},
		{pkitypes.Rotation{Phase: pkitypes.Staged}, outcomeFailed, "holdfast rotate ca --apply"},
		{pkitypes.Rotation{Phase: pkitypes.Applied, NewRoot: true}, outcomeInProgress, "already"},
	} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				json.NewEncoder(w).Encode(c.r)
				return
			}
			if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), `"stage"`) {
				t.Errorf("got the step %s, want only a staging", body)
			}
			w.WriteHeader(http.StatusConflict)
			fmt.Fprintf(w, `{"kind":%d,"error":%q}`, pkitypes.ErrRotating.Kind, pkitypes.ErrRotating.Reason)
		}))
		t.Cleanup(member.Close)
		p := rotationPlan{t: &cmdutil.Target{Endpoints: member.URL}}
		p.planAuthority(t.Context(), "planned")
		late := rotationItem{What: "begun after the plan", do: p.stage()}
		late.perform(t.Context())
		for _, got := range append(p.items, late) {
			if got.Outcome != c.outcome || !strings.Contains(got.Text, c.text) {
				t.Errorf("%+v, %s: got %s (%s), want %s with %q", c.r, got.What, got.Outcome, got.Text, c.outcome, c.text)
			}
		}
	}
}
