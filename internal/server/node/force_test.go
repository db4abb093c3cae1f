package node_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
)

// ended waits until a member has ended by itself.
func (m *member) ended() error {
	m.t.Helper()
	select {
	case <-m.node.Done():
	case <-time.After(30 * time.Second):
		m.t.Fatalf("%s goes on\n%s", m.config.Name, m.log)
	}
	err := m.node.Wait()
	m.node = nil
	return err
}

// anyClient asks m as its kind of cluster is asked.
func (m *member) anyClient() *clientv3.Client {
	if m.config.Mode == config.ModeEtcd {
		return dial(m.t, m)
	}
	return m.client()
}

// TestForceOnce keeps --force-new-cluster in the options, as units do: it counts once, and does not cost the members that have joined
// since. It is refused while another member answers, and the former members are refused, also where two of them could make a majority.
func TestForceOnce(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) []*member{
		"server": func(t *testing.T) []*member { return servers(t, 3) },
		"etcd": func(t *testing.T) []*member {
			members := etcdCluster(t, 3)
			startAll(members)
			return members
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := start(t)
			sole, others := members[1], []*member{members[0], members[2]}
			put(t, members[0].anyClient(), "k", "v")
			wantKey(t, sole.anyClient(), "k", "v") // the other two members can commit the write without this one
			sole.stop()
			sole.config.Join, sole.config.Bootstrap.ForceNewCluster = "", true
			sole.refuses("another member of the cluster is running")
			for _, m := range others {
				m.stop()
			}
			sole.launch() // as a supervisor would
			sole.logs("because it was refused at an earlier start")
			sole.stop()
			if strings.Contains(sole.log.String(), "forced a new cluster") {
				t.Fatal("a refused flag took effect at the next start")
			}
			sole.rearmForce()
			sole.start()
			sole.logs("writes that only the other members had are lost")
			for line := range strings.Lines(sole.log.String()) {
				if !strings.Contains(line, "writes that only the other members had are lost") {
					continue
				}
				for _, m := range others {
					if !strings.Contains(line, m.config.Name+" (") {
						t.Errorf("it does not say that it has removed %s: %s", m.config.Name, line)
					}
				}
			}
			wantKey(t, sole.anyClient(), "k", "v")

			for _, m := range others {
				m.launch()
			}
			for _, m := range others {
				if err := m.ended(); !errors.Is(err, node.ErrRemoved) {
					t.Errorf("%s ended with %v\n%s", m.config.Name, err, m.log)
				}
			}
			if name == "etcd" {
				return
			}
			next := server(t, "next")
			next.config.Join = sole.token()
			next.start()
			next.stop()
			sole.stop()
			sole.launch() // nobody answers, and the flag is still there
			sole.logs("was applied at an earlier start")
			next.start()
			list, err := next.client().MemberList(timeout(t))
			check(t, err)
			if len(list.Members) != 2 {
				t.Errorf("members: %v", list.Members)
			}
		})
	}
}

func TestRefusedForceDoesNotPreventRepair(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 3)
	startAll(members)
	fill(t, members, 10)
	m := members[1]
	m.stop()
	m.config.Bootstrap.ForceNewCluster = true
	m.refuses("another member of the cluster is running")
	flipBit(t, m, "OPTIONS-")
	m.start()
	m.logs("replaced the corrupt state")
	wantFilled(t, m, 10)
}

// rearmForce starts a stopped member once without --force-new-cluster, and sets the flag again.
func (m *member) rearmForce() {
	m.config.Bootstrap.ForceNewCluster = false
	m.launch()
	m.stop()
	m.config.Bootstrap.ForceNewCluster = true
}
