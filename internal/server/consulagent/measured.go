package consulagent

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/telemetry"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// client counts the calls that a client agent makes to servers.
type client struct {
	consulapi.Directory
	metrics *telemetry.Metrics
}

func (d client) countCall(err error) {
	d.metrics.Count(1, "client.rpc")
	if err != nil && !errors.Is(err, context.Canceled) { // a canceled call is not a failure
		d.metrics.Count(1, "client.rpc.failed")
	}
}

// Discover implements consulapi.Directory.
func (d client) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	out, err := d.Directory.Discover(ctx, who, ops)
	d.countCall(err)
	return out, err
}

// Lookup implements consulapi.Directory.
func (d client) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	found, err := d.Directory.Lookup(ctx, who, r)
	d.countCall(err)
	return found, err
}

// RenewSession implements consulapi.Directory.
func (d client) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	s, err := d.Directory.RenewSession(ctx, who, id)
	d.countCall(err)
	return s, err
}

// Servers implements consulapi.Directory.
func (d client) Servers(ctx context.Context, who policy.Principal) ([]core.Server, error) {
	servers, err := d.Directory.Servers(ctx, who)
	d.countCall(err)
	return servers, err
}

// server measures the requests that a server handles for its own clients and for other agents.
type server struct {
	consulapi.Directory
	metrics  *telemetry.Metrics
	blocking *atomic.Int64 // blocking queries in progress
	remote   bool          // the requests come from other agents
}

func (d server) countRequest(err error) {
	if !d.remote {
		return
	}
	d.metrics.Count(1, "rpc.request")
	if err != nil && !agentapi.Announced(err) {
		d.metrics.Count(1, "rpc.request_error")
	}
}

// Discover implements consulapi.Directory.
func (d server) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	began := time.Now()
	out, err := d.Directory.Discover(ctx, who, ops)
	if name := timerOf(ops); name != "" && err == nil {
		d.metrics.Since(began, name)
	}
	d.countRequest(err)
	return out, err
}

// timerOf returns the name of Consul's timer for a batch of operations, or "" if Consul has none. A
// registration consists of several operations, and the last operation determines its kind.
func timerOf(ops []catalog.Op) string {
	if len(ops) == 0 {
		return ""
	}
	switch verb := ops[len(ops)-1].Verb; {
	case !slices.ContainsFunc(ops, func(o catalog.Op) bool { return o.Verb.Writes() }):
		return "txn.read"
	case verb == catalog.NodeSet, verb == catalog.ServiceSet, verb == catalog.CheckSet:
		return "catalog.register"
	case verb == catalog.NodeDelete, verb == catalog.ServiceDelete, verb == catalog.CheckDelete:
		return "catalog.deregister"
	case len(ops) > 1:
		return "txn.apply"
	case verb == catalog.SessionCreate, verb == catalog.SessionDestroy:
		return "session.apply"
	case verb <= catalog.KVDeleteTree:
		return "kvs.apply"
	}
	return ""
}

// Lookup implements consulapi.Directory.
func (d server) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	d.metrics.Count(1, "rpc.query")
	if r.MinIndex > 0 && r.Wait > 0 {
		d.metrics.Gauge(float64(d.blocking.Add(1)), "rpc.queries_blocking")
		defer func() { d.metrics.Gauge(float64(d.blocking.Add(-1)), "rpc.queries_blocking") }()
	}
	found, err := d.Directory.Lookup(ctx, who, r)
	d.countRequest(err)
	return found, err
}

// RenewSession implements consulapi.Directory.
func (d server) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	began := time.Now()
	s, err := d.Directory.RenewSession(ctx, who, id)
	if err == nil {
		d.metrics.Since(began, "session.renew")
	}
	d.countRequest(err)
	return s, err
}

// Servers implements consulapi.Directory.
func (d server) Servers(ctx context.Context, who policy.Principal) ([]core.Server, error) {
	servers, err := d.Directory.Servers(ctx, who)
	d.countRequest(err)
	return servers, err
}
