package keys

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

// fixedStore returns one batch.
type fixedStore struct {
	store
	batch
}

func (s fixedStore) scan(context.Context, span) (batch, error) { return s.batch, nil }

func folderRequest(b batch, prefix string) (*keyspace, *web.Request) {
	k, r := consulKeyspace(), httptest.NewRequest("POST", "/", nil)
	k.open = func(*web.Request) store { return fixedStore{batch: b} }
	r.Form = url.Values{"prefix": {prefix}, "expected": {folderPage{Entries: b.entries}.Digest()}}
	return k, &web.Request{Request: r}
}

func TestPartialDeletionIsReported(t *testing.T) {
	t.Parallel()
	entries := append(slices.Repeat([]entry{{Key: "a/1", Modified: 7}}, txnKeys), entry{Key: "a/2", Modified: 8})
	k, r := folderRequest(batch{entries: entries}, "a/")
	r.Consul = func(_ context.Context, q consulclient.Request) (consulclient.Response, error) {
		if string(q.Body) == `[{"KV":{"Index":8,"Key":"a/2","Verb":"delete-cas"}}]` {
			return consulclient.Response{}, fault.New(fault.Conflict, "index is stale")
		}
		return consulclient.Response{Status: http.StatusOK}, nil
	}
	if _, err := k.deleteFolder(r); err == nil || !strings.Contains(err.Error(), "128 of 129 keys") {
		t.Errorf("got %v, want an error with the count", err)
	}
}

func TestDeletionIsRefused(t *testing.T) {
	t.Parallel()
	for prefix, key := range map[string]string{"": "a/1", "a": "a/1", "a/": "a/\xff"} {
		k, r := folderRequest(batch{entries: []entry{{Key: key, Modified: 7}}}, prefix)
		if _, err := k.deleteFolder(r); err == nil {
			t.Errorf("deleted the prefix %q", prefix)
		}
	}
}

func TestDownloadIsRefused(t *testing.T) {
	t.Parallel()
	for want, b := range map[string]batch{
		"secret":          {entries: []entry{{Key: "a/password", Value: "x"}}},
		"UTF-8":           {entries: []entry{{Key: "a/\xff"}}},
		"too large":       {[]entry{{Key: "a/1"}}, extent{Next: "a/2"}},
		"earlier release": {[]entry{{Key: "a/1"}}, extent{Unpaged: true}},
		"no keys":         {},
	} {
		k, r := folderRequest(b, "a/")
		if _, err := k.downloadFolder(r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestHintNamesOnlyTheFolder(t *testing.T) {
	t.Parallel()
	for prefix, want := range map[string]string{"a/": "holdfast consul kv delete -recurse a/", "/": "", "/a/": "", "a//": "", "a/../": "", "a`b/": ""} {
		k, r := folderRequest(batch{Next: "z"}, prefix)
		_, err := k.deleteFolder(r)
		_, rest, _ := strings.Cut(web.ProblemOf(err).Hint, "`")
		if got, _, _ := strings.Cut(rest, "`"); got != want {
			t.Errorf("%q: got the command %q, want %q", prefix, got, want)
		}
	}
}

func TestLostReplyGivesLowerBound(t *testing.T) {
	t.Parallel()
	k, r := folderRequest(batch{entries: []entry{{Key: "a/1", Modified: 7}}}, "a/")
	r.Consul = func(context.Context, consulclient.Request) (consulclient.Response, error) {
		return consulclient.Response{}, context.DeadlineExceeded
	}
	if _, err := k.deleteFolder(r); err == nil || !strings.Contains(err.Error(), "at least 0") {
		t.Errorf("got %v, want a lower bound", err)
	}
}
