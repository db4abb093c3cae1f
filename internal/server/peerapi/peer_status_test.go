package peerapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const (
	goldenOffer = `{"cluster":"7","member":"1","members":[{"id":"1","name":"a","peerURLs":["http://a"],"clientURLs":null}],` +
		`"restored":true,"applied":3,"unapplied":4,"revision":5,"digest":"ab"}`
	goldenWaiting = `{"offer":` + goldenOffer + `}`
	goldenRunning = `{"cluster":"8","members":[{"id":"2","name":"","peerURLs":["http://b"],"clientURLs":null,"isLearner":true}],` +
		`"met":[1],"removed":[3],"origin":{"cluster":"8","seed":` + goldenOffer + `,"replaced":"6"}}`
	etcdMembers = `[{"id":10276657743932975437,"peerURLs":["http://a"],"name":"a"}]`
)

func TestOfferIsForMembersOnly(t *testing.T) {
	t.Parallel()
	w := httptest.NewRecorder()
	(&Waiting{Offer: Offer{Digest: "secret"}}).Handler(slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest(http.MethodGet, peerStatusPath, nil))
	if w.Code != http.StatusForbidden || strings.Contains(w.Body.String(), "secret") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestPeerStatusFormat(t *testing.T) {
	t.Parallel()
	for _, golden := range []string{goldenWaiting, goldenRunning} {
		s, err := decodePeerStatus([]byte(golden))
		if again, _ := json.Marshal(s); err != nil || string(again) != golden {
			t.Errorf("got %s, %v; want %s", again, err, golden)
		}
	}
	if s, err := decodePeerStatus([]byte("{}")); err == nil {
		t.Errorf("an empty answer is taken: %+v", s)
	}
	if _, err := decodeMembers(strings.NewReader(etcdMembers)); !errors.Is(err, ErrEtcd) {
		t.Errorf("etcd's list of members: %v", err)
	}
}

func FuzzPeerStatus(f *testing.F) {
	for _, seed := range []string{goldenWaiting, goldenRunning, etcdMembers} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			if s, err := decodePeerStatus(data); err == nil && s.Offer != nil && s.Cluster != 0 {
				t.Error("a member waits and runs")
			}
			_, _ = decodeMembers(bytes.NewReader(data))
			_ = new(MemberList).UnmarshalJSON(data)
		})
	})
}

func TestExpectRequiresMember(t *testing.T) {
	t.Parallel()
	w, member := httptest.NewRecorder(), &Waiting{}
	member.Handler(slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest(http.MethodPost, expectPath, nil))
	if w.Code != http.StatusForbidden || member.ExpectedBy.Load() != nil {
		t.Errorf("got status %d", w.Code)
	}
}
