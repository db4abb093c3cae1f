package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/tracing"
)

// tracesTo returns the host:port of the trace collector and whether it uses TLS. The address is
// empty if tracing is disabled.
func tracesTo(c *config.Config) (address string, secured bool, err error) {
	switch {
	case c.Mode == config.ModeEtcd && c.Tracing.Enabled:
		return c.Tracing.Endpoint, false, nil
	case c.Mode == config.ModeServer && c.Tracing.Endpoint != "":
		return config.ParseCollector(c.Tracing.Endpoint)
	}
	return "", false, nil
}

// openTraces sets up request tracing if a collector is configured.
func (n *Node) openTraces(ctx context.Context) error {
	c := n.config.Tracing
	address, secured, err := tracesTo(n.config)
	if err != nil || address == "" {
		return err
	}
	if n.config.Mode == config.ModeServer {
		c.InstanceID = cmp.Or(c.InstanceID, n.config.Name)
	}
	o := authn.Outbound{CAFile: c.CAFile}
	if _, err := authn.OutboundConfig(o, n.access.authnEnv()); err != nil {
		return fmt.Errorf("tracing.ca-file: %w", err)
	}
	n.tracer, err = tracing.New(ctx, tracing.Options{
		Address: address, ServiceName: c.ServiceName, InstanceID: c.InstanceID, Ratio: float64(c.SamplingRate) / config.AllRequests,
		Member: n.disk.store.Member(), Log: n.log, Now: n.env.Now,
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil || !secured {
				return conn, err
			}
			host, _, err := net.SplitHostPort(address)
			if err != nil {
				return nil, errors.Join(err, conn.Close())
			}
			tls, err := authn.SecureForeign(ctx, conn, o, authn.Target{Host: host, Protocols: []string{"h2"}}, n.access.authnEnv())
			if err != nil {
				return nil, errors.Join(err, conn.Close())
			}
			return tls, nil
		},
	})
	return err
}

// traceFlushTimeout is how long a stopping member waits to flush its traces to the collector.
const traceFlushTimeout = 300 * time.Millisecond

func (n *Node) closeTraces() {
	if n.tracer == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
	defer cancel()
	n.tracer.Close(ctx)
}
