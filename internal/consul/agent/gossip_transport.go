package agent

import (
	"fmt"
	"log"

	"github.com/hashicorp/memberlist"
)

// listenGossip opens the ports of m and sets its transport.
func listenGossip(m *memberlist.Config, beforeSend func(), stage *gossipStage) (*stagedTransport, error) {
	config := &memberlist.NetTransportConfig{
		BindAddrs: []string{m.BindAddr}, BindPort: m.BindPort, MetricLabels: m.MetricLabels,
		Logger: log.New(m.LogOutput, "", log.LstdFlags),
	}
	t, err := memberlist.NewNetTransport(config)
	for try := 1; err != nil && m.BindPort == 0 && try < 10; try++ { // the TCP port may be free while the same UDP port is in use
		t, err = memberlist.NewNetTransport(config)
	}
	if err != nil {
		return nil, fmt.Errorf("could not set up network transport: %w", err)
	}
	if m.BindPort == 0 {
		m.BindPort, m.AdvertisePort = t.GetAutoBindPort(), t.GetAutoBindPort()
	}
	staged := newStagedTransport(t, stage, beforeSend, config.Logger)
	m.Transport = staged
	m.UDPBufferSize -= cipherOverhead
	return staged, nil
}
