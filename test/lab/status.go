package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/availability"
	"holdfast.dev/holdfast/test/history"
)

// judgesLiveness reports whether the status, leases and catching up are judged. Earlier releases and
// etcd do not make these promises, so only their safety is judged.
func (o options) judgesLiveness() bool { return o.server == "holdfast" || o.server == "holdfast-etcd" }

// judged returns the members whose status is judged.
func (lab *laboratory) judged() (members []availability.Member) {
	if !lab.o.judgesLiveness() {
		return nil
	}
	for _, m := range lab.c.all() {
		members = append(members, availability.Member{Name: m.Name, Status: func(ctx context.Context) (*admintypes.Status, error) { return lab.c.assessment(ctx, m) }})
	}
	return members
}

// assessment returns the response from which `holdfast status --check` derives its exit code.
func (c *cluster) assessment(ctx context.Context, m *member) (*admintypes.Status, error) {
	body, err := c.fetch(ctx, m, "/holdfast/v1/status")
	if err != nil {
		return nil, err
	}
	s := new(admintypes.Status)
	return s, json.Unmarshal(body, s)
}

// fetch returns the body of a path on a member's client port.
func (c *cluster) fetch(ctx context.Context, m *member, path string) ([]byte, error) {
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: c.tls.Clone(), DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.URL(clustertest.Client)+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the response is %s", response.Status)
	}
	return io.ReadAll(response.Body)
}

// observe passes a sample to an outage, and records the result.
func (lab *laboratory) observe(ctx context.Context, o *availability.Outage, holds bool) {
	before := o.Judged
	if err := o.Observe(ctx, holds, lab.judged()...); err != nil && ctx.Err() == nil {
		lab.wrong("status", err.Error())
	}
	lab.tally("status responses during outages", o.Judged-before)
}

// probeMembers starts one writing client for each slot. A client's failures are an outage for as
// long as its member responds to a request that needs no other member.
func (lab *laboratory) probeMembers(ctx context.Context, work *sync.WaitGroup) {
	for slot := range lab.c.net.slots {
		work.Go(func() {
			c, outage := lab.l.client(), new(availability.Outage)
			for ; ctx.Err() == nil; wait(ctx, 500*time.Millisecond) {
				m, fails := lab.c.inSlot(slot), false
				if conn, err := lab.l.connection(slot, c.id); m != nil && err == nil {
					if _, outcome := c.do(ctx, slot, conn, history.Request{Kind: history.Put, Key: fmt.Sprint("probe/", slot), Value: lab.l.unique()}); outcome != history.Answered {
						s, err := lab.c.status(ctx, m, opTimeout)
						if err != nil {
							outage.Unknown()
							continue
						}
						fails = !s.IsLearner
						outage.What = fmt.Sprintf("writes through %s have failed (%s)", m.Name, c.why)
					}
				}
				lab.observe(ctx, outage, fails)
			}
		})
	}
}

// awaitHealed waits until every member serves clients, and then requires that the status agrees.
func (lab *laboratory) awaitHealed(ctx context.Context) error {
	for _, m := range lab.c.all() {
		if err := lab.c.ready(ctx, m, recoverWithin); err != nil {
			return fmt.Errorf("after the faults have ended: %w", err)
		}
	}
	members := lab.judged()
	if err := availability.AwaitCleared(ctx, members...); err != nil && ctx.Err() == nil {
		lab.wrong("status", err.Error())
	}
	lab.tally("status responses after healing", len(members))
	return nil
}

// tally counts what was judged.
func (lab *laboratory) tally(what string, n int) {
	lab.mu.Lock()
	defer lab.mu.Unlock()
	if n > 0 {
		lab.result.Judged[what] += n
	}
}
