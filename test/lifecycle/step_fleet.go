package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fleetSize clients fit within the limit of 1,024 open files that half of the seeds have.
const fleetSize = 150

// fleet lets many clients catch up with the writer at once. Each client resumes a watch or a
// blocking query, and then lists the keys. No member may start an election.
func (w *world) fleet() {
	w.awaitWrites(1) // a restore may have compacted the revisions of earlier writes
	known := w.read(w.admin())
	w.awaitWrites(3)
	written, before := w.acknowledged(), w.terms()
	w.record("# The test runs %d clients here, which this script omits.", fleetSize)
	errs := make([]error, fleetSize)
	var clients sync.WaitGroup
	for n := range errs {
		clients.Go(func() { errs[n] = w.catchUp(w.members[n%len(w.members)], known, written) })
	}
	clients.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		failf("%d of %d clients have not caught up; the first: %v", len(errs), fleetSize, errs[0])
	}
	if after := w.terms(); !slices.Equal(after, before) {
		failf("the members have the terms %v after the fleet's requests, want %v as before", after, before)
	}
}

// terms returns the Raft term of each member.
func (w *world) terms() (terms []uint64) {
	for _, h := range w.members {
		w.read(h) // the member knows the current leader
		var s admintypes.Status
		w.unrecorded(func() {
			w.awaitQuickly("true", func() error { return h.call(http.MethodGet, "/holdfast/v1/status", nil, &s) })
		})
		if s.Term == 0 {
			failf("the status of %s has no term", h)
		}
		terms = append(terms, s.Term)
	}
	return terms
}

// catchUp is one client of the fleet. It retries after a timeout, but after no other error.
func (w *world) catchUp(h *host, known data, written bound) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case violation:
			err = errors.New(string(v))
		default:
			panic(v)
		}
	}()
	resume := h.resumeWatch
	if h.agent != nil {
		resume = h.resumeQuery
	}
	for _, request := range []func() (data, error){func() (data, error) { return resume(known, written.revision) }, h.read} {
		var found data
		if err := testkit.PollSlowly(context.Background(), w.patience, func() (err error) {
			if found, err = request(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				return testkit.Permanent(err)
			}
			return err
		}); err != nil {
			return err
		}
		if err := w.history.explain(found, atLeast(written)); err != nil {
			return fmt.Errorf("the data from %s differs from the model: %w", h, err)
		}
	}
	return nil
}

// resumeWatch returns known with the writer's later keys, up to at least a revision.
func (h *host) resumeWatch(known data, until int64) (data, error) {
	found, last := maps.Clone(known), known.newest()
	create := map[string]any{"key": []byte("data/"), "range_end": []byte("data0"), "start_revision": last + 1}
	err := h.stream(http.MethodPost, "/v3/watch", map[string]any{"create_request": create}, func(body io.Reader) error {
		for responses := json.NewDecoder(body); last < until; {
			var response struct {
				Error  json.RawMessage
				Result struct {
					Canceled bool
					Events   []struct{ KV etcdEntry }
				}
			}
			if err := responses.Decode(&response); err != nil {
				return err
			}
			if response.Error != nil || response.Result.Canceled {
				return fmt.Errorf("the watch from revision %d has ended %s", known.newest()+1, response.Error)
			}
			for _, e := range response.Result.Events {
				if e.KV.Revision <= last {
					return fmt.Errorf("the watch reports revision %d after %d", e.KV.Revision, last)
				}
				found[string(e.KV.Key)], last = e.KV.Revision, e.KV.Revision
			}
		}
		return nil
	})
	return found, err
}

// resumeQuery is like resumeWatch, with Consul's blocking queries.
func (h *host) resumeQuery(known data, until int64) (data, error) {
	for known.newest() < until {
		var entries []consulEntry
		if err := h.call(http.MethodGet, fmt.Sprint("/v1/kv/data/?recurse&index=", known.newest()), nil, &entries); err != nil {
			return nil, err
		}
		found := data{}
		for _, e := range entries {
			found[e.Key] = e.ModifyIndex
		}
		if found.newest() < known.newest() {
			return nil, fmt.Errorf("a blocking query on %s returns index %d after %d", h, found.newest(), known.newest())
		}
		known = found
	}
	return known, nil
}
