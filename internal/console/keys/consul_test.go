package keys

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/consulclient"
)

func TestExistingUncleanKeyChangesInTransaction(t *testing.T) {
	t.Parallel()
	var writes []string
	store := consulStore{api: func(_ context.Context, r consulclient.Request) (consulclient.Response, error) {
		if r.Method != http.MethodGet {
			writes = append(writes, r.Path+" "+string(r.Body))
		}
		return consulclient.Response{Status: http.StatusOK, Body: []byte(`[{"ModifyIndex":7,"Flags":3}]`)}, nil
	}}

	for _, w := range []write{{key: "a//b", value: "v", expected: 7}, {key: "a//b", expected: 7, remove: true}} {
		if done, err := store.swap(t.Context(), w); !done || err != nil {
			t.Errorf("%+v returned %v, %v", w, done, err)
		}
	}
	for _, w := range []write{{key: "new//key"}, {key: "a//\xff", expected: 7}} {
		if _, err := store.swap(t.Context(), w); err == nil {
			t.Errorf("%+v was not refused", w)
		}
	}

	want := []string{
		`/v1/txn [{"KV":{"Flags":3,"Index":7,"Key":"a//b","Value":"dg==","Verb":"cas"}}]`,
		`/v1/txn [{"KV":{"Index":7,"Key":"a//b","Verb":"delete-cas"}}]`,
	}
	if !slices.Equal(writes, want) {
		t.Errorf("the writes are %q, want %q", writes, want)
	}
}
