package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
)

// Tracing configures the export of request traces using OTLP over gRPC.
type Tracing struct {
	// Endpoint is the address of the OTLP collector: https://HOST:PORT, or http://HOST:PORT for a
	// loopback address. For `holdfast etcd`, it is HOST:PORT and does not use TLS. Default: empty
	// (tracing is disabled).
	Endpoint string `yaml:"endpoint"`
	// CAFile is the path of a file with the CA certificates used to verify the collector. It
	// requires an https endpoint. Default: the system's trust store.
	CAFile string `yaml:"ca-file"`
	// ServiceName is the service name reported in spans. Default: holdfast (server), etcd (etcd).
	ServiceName string `yaml:"service-name"`
	// InstanceID identifies this member in spans. Default: the member's name (server), none (etcd).
	InstanceID string `yaml:"instance-id"`
	// SamplingRate is the number of requests per million that start a new trace, from 0 to 1000000.
	// A request that belongs to a trace sampled by the client is always traced. Default: 0.
	SamplingRate uint `yaml:"sampling-rate"`
	// Enabled turns on tracing for `holdfast etcd`. `holdfast server` enables tracing whenever
	// Endpoint is set.
	Enabled bool `yaml:"-"`
}

// AllRequests is the maximum SamplingRate, at which every request is traced.
const AllRequests = 1_000_000

// ParseCollector parses the Endpoint of `holdfast server`. It returns the host:port and whether to
// use TLS.
func ParseCollector(endpoint string) (address string, secured bool, err error) {
	u, err := url.Parse(endpoint)
	if err == nil {
		_, _, err = net.SplitHostPort(u.Host) // url.Parse accepts a stray bracket
	}
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Path != "" && u.Path != "/" {
		return "", false, errors.New("tracing.endpoint: expected https://HOST:PORT, the collector's address for OTLP over gRPC (usually port 4317)")
	}
	if u.Scheme == "http" && !Loopback(*u) {
		return "", false, fmt.Errorf("tracing.endpoint: %s uses plaintext to another host; use https or a collector on this host", endpoint)
	}
	return u.Host, u.Scheme == "https", nil
}

func (c *Config) validateTracing() error {
	t := c.Tracing
	if c.Mode == ModeEtcd {
		if !t.Enabled { // as in etcd, the other tracing flags are not validated in that case
			return nil
		}
		if _, _, err := net.SplitHostPort(t.Endpoint); err != nil {
			return fmt.Errorf("--distributed-tracing-address %q: expected HOST:PORT", t.Endpoint)
		}
	}
	if t.SamplingRate > AllRequests {
		return fmt.Errorf("the trace sampling rate is the number of traces per %d requests and must not exceed that number (set to %d)", AllRequests, t.SamplingRate)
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
		return errors.New("tracing.sampling-rate requires tracing.endpoint")
	}
	if t.CAFile != "" && !secured {
		return errors.New("tracing.ca-file requires an https tracing.endpoint")
	}
	return nil
}
