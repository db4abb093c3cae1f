package adminclient

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// TestLister: the members are asked in turn, one without a leader does not count, and a list is sent again only if it is another one.
func TestLister(t *testing.T) {
	t.Parallel()
	type served struct{ number, made, body string }
	now, sent := served{`"5"`, "Mon", "first"}, 0
	serve := func(current string) (*httptest.Server, string) {
		s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/crl/docker.crl" {
				writeFault(w, pkitypes.ErrNoSuchAuthority)
				return
			}
			h := w.Header()
			h.Set(admintypes.HeaderCurrent, current)
			h.Set("ETag", now.number)
			h.Set("Last-Modified", now.made)
			if r.Header.Get("If-None-Match") == now.number {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			sent++
			w.Write([]byte(now.body))
		}))
		t.Cleanup(s.Close)
		return s, strings.TrimPrefix(s.URL, "https://")
	}
	good, first := serve("true")
	_, alone := serve("")
	env := testEnv()
	env.Rand = bytes.NewReader([]byte{2}) // begins with the first
	l := NewCRLClient(env, pkitypes.Origin{Authority: "docker", Members: []string{alone, first}})
	l.web = good.Client() // every server of httptest has the same certificate
	var known CRLVersion
	for _, step := range []struct {
		now  served
		want string
	}{{now, "first"}, {now, ""}, {served{`"6"`, "Tue", "second"}, "second"}, {served{`"6"`, "Wed", "of another authority"}, "of another authority"}, {served{`"6"`, "Wed", "x"}, ""}} {
		now = step.now
		der, version, err := l.List(t.Context(), "docker", known)
		if string(der) != step.want || err != nil {
			t.Errorf("%+v: %q, %v", step, der, err)
		}
		known = version
	}
	if sent != 4 { // the member without a leader has sent one too
		t.Errorf("%d lists were sent", sent)
	}
	if _, _, err := l.List(t.Context(), "none", known); !errors.Is(err, pkitypes.ErrNoSuchAuthority) {
		t.Error(err)
	}
	l = NewCRLClient(env, pkitypes.Origin{Authority: "docker", Members: []string{alone}})
	l.web = good.Client()
	if _, _, err := l.List(t.Context(), "docker", known); !errors.Is(err, errNotCurrent) {
		t.Error(err)
	}
}
