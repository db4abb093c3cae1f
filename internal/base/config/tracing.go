package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
)

// Tracing says where traces of requests are sent, by OTLP over gRPC.
type Tracing struct {
	// Endpoint is the collector: https://HOST:PORT, or http://HOST:PORT on a loopback address. Default: empty, nothing is traced. For
	// `holdfast etcd` it is HOST:PORT, without TLS.
	Endpoint string `yaml:"endpoint"`
	// CAFile has the CAs that may have signed the collector's certificate. Default: those of the system.
	CAFile string `yaml:"ca-file"`
	// ServiceName is the service that the spans are of. Default: holdfast (server), etcd (etcd).
	ServiceName string `yaml:"service-name"`
	// InstanceID tells this member from the others. Default: its name (server), none (etcd).
	InstanceID string `yaml:"instance-id"`
	// SamplingRate is how many of a million requests begin a trace. A request that comes with a trace of its client is part of it anyway, if
	// the client records that. Default: 0.
	SamplingRate uint `yaml:"sampling-rate"`
	// Enabled is etcd's switch; `holdfast server` has Endpoint for that.
	Enabled bool `yaml:"-"`
}

// AllRequests is the largest SamplingRate.
const AllRequests = 1_000_000

// ParseCollector returns the host:port in the Endpoint of `holdfast server`, and whether it has TLS.
func ParseCollector(endpoint string) (address string, secured bool, err error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Path != "" && u.Path != "/" {
		return "", false, errors.New("tracing.endpoint: expected https://HOST:PORT, the address at which a collector takes OTLP over gRPC (usually port 4317)")
	}
	if u.Scheme == "http" && !Loopback(*u) {
		return "", false, fmt.Errorf("tracing.endpoint: %s is plaintext and on another host; use https, or a collector on this host", endpoint)
	}
	return u.Host, u.Scheme == "https", nil
}

func (c *Config) validateTracing() error {
	t := c.Tracing
	if c.Mode == ModeEtcd {
		if !t.Enabled { // as in etcd, the other flags may be anything then
			return nil
		}
		if _, _, err := net.SplitHostPort(t.Endpoint); err != nil {
			return fmt.Errorf("--distributed-tracing-address %q: expected HOST:PORT", t.Endpoint)
		}
	}
	if t.SamplingRate > AllRequests {
		return fmt.Errorf("the sampling rate of traces is how many of %d requests begin one: %d is too much", AllRequests, t.SamplingRate)
	}
	if c.Mode == ModeEtcd {
		return nil
	}
	secured := false
	if t.Endpoint != "" {
		var err error
		if _, secured, err = ParseCollector(t.Endpoint); err != nil {
			return err
		}
	}
	if t.Endpoint == "" && t.SamplingRate != 0 {
		return errors.New("tracing.sampling-rate needs tracing.endpoint, to which the traces are sent")
	}
	if t.CAFile != "" && !secured {
		return errors.New("tracing.ca-file needs tracing.endpoint with https")
	}
	return nil
}
