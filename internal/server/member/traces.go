package member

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

// TracesTo returns the host:port of the trace collector and whether it uses TLS. The address is
// empty if tracing is disabled.
func TracesTo(c *config.Config) (address string, secured bool, err error) {
	switch {
	case c.Mode == config.ModeEtcd && c.Tracing.Enabled:
		return c.Tracing.Endpoint, false, nil
	case c.Mode == config.ModeServer && c.Tracing.Endpoint != "":
		return config.ParseCollector(c.Tracing.Endpoint)
	}
	return "", false, nil
}

// OpenTraces sets up request tracing if a collector is configured.
func (m *Member) OpenTraces(ctx context.Context) error {
	c := m.Config.Tracing
	address, secured, err := TracesTo(m.Config)
	if err != nil || address == "" {
		return err
	}
	if m.Config.Mode == config.ModeServer {
		c.InstanceID = cmp.Or(c.InstanceID, m.Config.Name)
	}
	o := authn.Outbound{CAFile: c.CAFile}
	if _, err := authn.OutboundConfig(o, m.AuthnEnv()); err != nil {
		return fmt.Errorf("tracing.ca-file: %w", err)
	}
	m.Tracer, err = tracing.New(ctx, tracing.Options{
		Address: address, ServiceName: c.ServiceName, InstanceID: c.InstanceID, Ratio: float64(c.SamplingRate) / config.AllRequests,
		Member: m.MemberID(), Log: m.Log, Now: m.Env.Now,
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil || !secured {
				return conn, err
			}
			host, _, err := net.SplitHostPort(address)
			if err != nil {
				return nil, errors.Join(err, conn.Close())
			}
			tls, err := authn.SecureForeign(ctx, conn, o, authn.Target{Host: host, Protocols: []string{"h2"}}, m.AuthnEnv())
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

// CloseTraces sends the remaining traces.
func (m *Member) CloseTraces() {
	ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
	defer cancel()
	m.Tracer.Close(ctx)
}
