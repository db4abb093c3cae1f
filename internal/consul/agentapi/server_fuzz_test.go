package agentapi

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// patient takes an answer, and deadlines as a connection does.
type patient struct{ *httptest.ResponseRecorder }

// SetReadDeadline is what http.ResponseController looks for.
func (patient) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline is what http.ResponseController looks for.
func (patient) SetWriteDeadline(time.Time) error { return nil }

// FuzzCalls: whatever an agent sends, a server answers with a result or with a fault that its client reads.
func FuzzCalls(f *testing.F) {
	paths := []string{pathDiscover, pathLookup, pathRenew, pathServers, pathJoin, "/other", pathSave, pathRestore, pathIdentify, pathACL}
	f.Add(uint8(0), contentType, catalog.AppendOps(nil, []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "a"}}}))
	f.Add(uint8(1), contentType, appendLookup(nil, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: "n"}}))
	f.Add(uint8(2), contentType, []byte("00000000-0000-0000-0000-000000000000"))
	f.Add(uint8(3), contentType, []byte{})
	f.Add(uint8(4), contentType, appendJoin(nil, JoinRequest{Name: "a"}))
	f.Add(uint8(5), "application/json", []byte("{}"))
	f.Add(uint8(6), contentType, []byte{1})
	f.Add(uint8(7), contentType, []byte("a file"))
	f.Add(uint8(8), contentType, []byte{1})
	f.Add(uint8(9), contentType, []byte("\x03GET\x00\x00"))
	d := &directory{
		lookup: func(context.Context, core.LookupRequest) (core.Answer, error) {
			return core.Answer{Index: 1}, nil
		},
		discover: func([]catalog.Op) (catalog.Outcome, error) { return catalog.Outcome{}, nil },
	}
	s := NewServer(ServerOptions{Directory: d, Snapshots: &snapshots{saved: []byte("a file")}, Log: slog.New(slog.DiscardHandler), Join: func(context.Context, policy.Principal, JoinRequest) (JoinAnswer, error) {
		return JoinAnswer{}, nil
	}})
	handler := s.handler()
	f.Fuzz(func(t *testing.T, path uint8, kind string, body []byte) {
		fuzztest.Bounded(t, len(body), func() {
			at := paths[int(path)%len(paths)]
			ctx := context.WithValue(t.Context(), callerKey{}, caller{who: policy.NewAnonymous(), stopping: t.Context()})
			r, err := http.NewRequestWithContext(ctx, http.MethodPost, at, bytes.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header["Content-Type"] = []string{kind}
			w := patient{httptest.NewRecorder()}
			handler.ServeHTTP(w, r)
			out := w.Body.Bytes()
			if w.Code == http.StatusNotFound && at == "/other" {
				return
			}
			if len(out) == 0 {
				t.Fatalf("%s %x: %d and no answer", at, body, w.Code)
			}
			switch out[0] {
			case answerDone:
				if kind != contentType {
					t.Errorf("%s was done for %q", at, strings.ToValidUTF8(kind, "?"))
				}
			case answerRefused, answerFault:
				if e, err := decodeFault(out[1:]); err != nil || e.Reason == "" {
					t.Errorf("%s %x: a fault that nobody reads: %x (%v)", at, body, out, err)
				}
			default:
				t.Errorf("%s %x is answered %x", at, body, out)
			}
		})
	})
}

// FuzzResponse checks that a call succeeds only if the server reports success, and that the client
// retries a write only if the server refused to start it.
func FuzzResponse(f *testing.F) {
	f.Add([]byte{}, true)
	for head := range byte(answerDenied + 2) {
		f.Add([]byte{head}, false)
		f.Add(appendFault([]byte{head}, ErrUnknownOutcome), true)
	}
	f.Fuzz(func(t *testing.T, response []byte, write bool) {
		fuzztest.Bounded(t, len(response), func() {
			result, err := new(Client).decodeResponse(rpcRequest{write: write}, response)
			want, done := bytes.CutPrefix(response, []byte{answerDone})
			if done != (err == nil) || done && !bytes.Equal(result, want) {
				t.Errorf("%x is decoded as %x (%v)", response, result, err)
			}
			if write && retryable(err, write) && !bytes.HasPrefix(response, []byte{answerRefused}) {
				t.Errorf("a write is retried after the response %x", response)
			}
		})
	})
}
