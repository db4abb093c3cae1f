package clustertest

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Args returns the command line of the host's server. For a Consul agent, it calls WriteConfig.
func (h *Host) Args() (args []string) {
	switch {
	case h.isConsulAgent():
		args = []string{"consul", "agent", "-config-file", h.WriteConfig()}
		if h.c.Mode == Server {
			args = append(args, "-identity", h.Path("identity"))
		}
	case h.role == standby:
		args = append(h.serverArgs("standby", "run"), "--endpoints", strings.Join(h.c.Endpoints(), ","),
			"--cacert", h.Path("identity", "ca.pem"), "--cert", h.Path("identity", "cert.pem"), "--key", h.Path("identity", "key.pem"))
	case h.c.Mode == Server:
		args = h.serverArgs("server")
	default:
		args = h.etcdArgs()
	}
	if filepath.Base(h.Binary) == args[0] {
		args = args[1:]
	}
	return append(args, h.Flags...)
}

func (h *Host) serverArgs(command ...string) []string {
	return append(command,
		"--name", h.Name, "--data-dir", h.DataDir, "--advertise-host", h.IP,
		"--listen-client", h.URL(Client), "--listen-peer", h.URL(Peer), "--listen-public", h.URL(Public))
}

// InitialCluster returns the value of etcd's --initial-cluster.
func (c *Cluster) InitialCluster() string {
	var peers []string
	for _, m := range c.Members {
		peers = append(peers, m.Name+"="+m.URL(Peer))
	}
	return strings.Join(peers, ",")
}

func (h *Host) etcdArgs() []string {
	c := h.c
	args := []string{
		"etcd", "--name", h.Name, "--data-dir", h.DataDir, "--listen-client-urls", h.URL(Client), "--advertise-client-urls", h.URL(Client),
		"--listen-peer-urls", h.URL(Peer), "--initial-advertise-peer-urls", h.URL(Peer), "--initial-cluster", c.InitialCluster(),
	}
	if h.initial == 0 {
		args = append(args, "--initial-cluster-state", "existing")
	}
	if c.CA == nil {
		return args
	}
	return append(args,
		"--cert-file", c.ServerCert.CertFile(), "--key-file", c.ServerCert.KeyFile(), "--client-cert-auth", "--trusted-ca-file", c.CA.CertFile(),
		"--peer-cert-file", c.PeerCert.CertFile(), "--peer-key-file", c.PeerCert.KeyFile(), "--peer-client-cert-auth", "--peer-trusted-ca-file", c.CA.CertFile())
}

// WriteConfig writes the configuration file of a Consul agent, and returns its path.
func (h *Host) WriteConfig() string {
	c := h.c
	ports := map[string]int{"http": h.Port(ConsulHTTP), "dns": h.Port(DNS), "serf_lan": h.Port(Gossip), "serf_wan": -1}
	conf := map[string]any{"node_name": h.Name, "data_dir": h.DataDir, "bind_addr": h.IP, "client_addr": h.IP, "ports": ports, "disable_update_check": true}
	if c.Mode == Consul {
		var others []string
		for _, m := range c.Members {
			if m != h {
				others = append(others, m.Address(Gossip))
			}
		}
		if others != nil {
			conf["retry_join"], conf["retry_interval"] = others, "200ms"
		}
	}
	if c.GossipKey != "" {
		conf["encrypt"] = c.GossipKey
	}
	if c.CA != nil {
		conf["ca_file"], conf["cert_file"], conf["key_file"] = c.CA.CertFile(), c.PeerCert.CertFile(), c.PeerCert.KeyFile()
		conf["verify_incoming"], conf["verify_outgoing"] = true, true
	}
	if h.role == member {
		ports["server"] = h.Port(Peer)
		conf["server"], conf["bootstrap_expect"], conf["autopilot"] = true, h.initial, map[string]string{"server_stabilization_time": "0s"}
	}
	maps.Copy(conf, h.Config)
	maps.DeleteFunc(conf, func(_ string, value any) bool { return value == nil })
	data, err := json.Marshal(conf)
	testkit.Check(c.t, err)
	testkit.Check(c.t, os.WriteFile(h.Path("consul.json"), data, 0o600))
	return h.Path("consul.json")
}
