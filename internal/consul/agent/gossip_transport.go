package agent

import (
	"fmt"
	"log"
	"time"

	"github.com/hashicorp/memberlist"
)

// hookedTransport calls beforeSend before each packet. Serf changes the keyring and acknowledges
// the change without notifying its caller, so beforeSend is the only opportunity to persist the
// keys before the acknowledgment.
type hookedTransport struct {
	*memberlist.NetTransport
	beforeSend func()
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t hookedTransport) WriteToAddress(packet []byte, to memberlist.Address) (time.Time, error) {
	t.beforeSend()
	return t.NetTransport.WriteToAddress(packet, to)
}

// listenGossip opens the ports of m and sets its transport. If stage is not nil, the transport
// encrypts instead of memberlist.
func listenGossip(m *memberlist.Config, beforeSend func(), stage *gossipStage) error {
	config := &memberlist.NetTransportConfig{
		BindAddrs: []string{m.BindAddr}, BindPort: m.BindPort, MetricLabels: m.MetricLabels,
		Logger: log.New(m.LogOutput, "", log.LstdFlags),
	}
	t, err := memberlist.NewNetTransport(config)
	for try := 1; err != nil && m.BindPort == 0 && try < 10; try++ { // the TCP port may be free while the same UDP port is in use
		t, err = memberlist.NewNetTransport(config)
	}
	if err != nil {
		return fmt.Errorf("could not set up network transport: %w", err)
	}
	if m.BindPort == 0 {
		m.BindPort, m.AdvertisePort = t.GetAutoBindPort(), t.GetAutoBindPort()
	}
	hooked := hookedTransport{t, beforeSend}
	if m.Transport = hooked; stage != nil {
		m.Transport = newStagedTransport(hooked, stage)
		m.UDPBufferSize -= cipherOverhead
	}
	return nil
}
