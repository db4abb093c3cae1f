package adminclient

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wait"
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

// crlMembers responds to CRL requests without a network. The host name selects the behavior.
type crlMembers struct{ asked chan string }

func (m crlMembers) RoundTrip(r *http.Request) (*http.Response, error) {
	m.asked <- r.URL.Host
	w := httptest.NewRecorder()
	w.Header().Set(admintypes.HeaderCurrent, "true")
	switch r.URL.Host {
	case "silent":
		wait.For(r.Context(), crlDialTimeout)
	case "lagging":
		writeFault(w, pkitypes.ErrNoSuchAuthority)
	}
	w.WriteString(r.URL.Host)
	response := w.Result()
	response.Request = r
	switch r.URL.Host {
	case "large":
		response.Body = io.NopCloser(notifyingReader{response.Body, func() { wait.For(r.Context(), time.Second) }})
	case "broken":
		response.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
	}
	return response, nil
}

func TestCRLClientMovesToMemberThatResponds(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		first, served, asked string // served and asked cover two calls
		took                 time.Duration
	}{
		{"silent", "good good", "silent good good", 250 * time.Millisecond},
		{"lagging", "good good", "lagging good good", 0},
		{"broken", "good", "broken good", 0},
		{"large", "large large", "large large", 4 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			env, members := testEnv(), crlMembers{make(chan string, 10)}
			env.Rand = bytes.NewReader([]byte{0})
			l := NewCRLClient(env, pkitypes.Origin{Authority: "docker", Members: []string{test.first, "good"}})
			l.web = &http.Client{Transport: members}
			var served, asked []string
			began := time.Now()
			for range 2 {
				if der, _, err := l.List(t.Context(), "docker", CRLVersion{}); err == nil {
					served = append(served, string(der))
				}
			}
			took := time.Since(began)
			for len(members.asked) > 0 {
				asked = append(asked, <-members.asked)
			}
			if strings.Join(served, " ") != test.served || strings.Join(asked, " ") != test.asked || took != test.took {
				t.Errorf("%s: asked %v and was served by %v in %v, want [%s], [%s] and %v", test.first, asked, served, took, test.asked, test.served, test.took)
			}
		})
	}
}
