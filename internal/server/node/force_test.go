package node_test

import (
	"errors"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// anyClient asks m as its kind of cluster is asked.
func (m *testMember) anyClient() *clientv3.Client {
	if m.Config.Mode == config.ModeEtcd {
		return dial(m.t, m)
	}
	return m.client()
}

// TestForceOnce keeps --force-new-cluster in the options, as units do: it counts once, and does not cost the members that have joined
// since. It is refused while another member answers, and the former members are refused, also where two of them could make a majority.
func TestForceOnce(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, start := range map[string]func(*testing.T) []*testMember{
		"server": func(t *testing.T) []*testMember { return servers(t, 3) },
		"etcd": func(t *testing.T) []*testMember {
			members := etcdCluster(t, 3)
			inprocess.Start(members...)
			return members
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := start(t)
			sole, others := members[1], []*testMember{members[0], members[2]}
			put(t, members[0].anyClient(), "k", "v")
			wantKey(t, sole.anyClient(), "k", "v") // the other two members can commit the write without this one
			sole.Stop()
			sole.Config.Join, sole.Config.Bootstrap.ForceNewCluster = "", true
			sole.StartFails("another member of the cluster is running")
			for _, m := range others {
				m.Stop()
			}
			sole.Launch() // as a supervisor would
			sole.AwaitLog("because it was refused at an earlier start")
			sole.Stop()
			if sole.Log.Contains("forced a new cluster") {
				t.Fatal("a refused flag took effect at the next start")
			}
			sole.rearmForce()
			sole.Start()
			sole.AwaitLog("writes that only the other members had are lost")
			for line := range strings.Lines(sole.Log.String()) {
				if !strings.Contains(line, "writes that only the other members had are lost") {
					continue
				}
				for _, m := range others {
					if !strings.Contains(line, m.Config.Name+" (") {
						t.Errorf("it does not say that it has removed %s: %s", m.Config.Name, line)
					}
				}
			}
			wantKey(t, sole.anyClient(), "k", "v")

			for _, m := range others {
				m.Launch()
			}
			for _, m := range others {
				if err := m.Wait(); !errors.Is(err, node.ErrRemoved) {
					t.Errorf("%s ended with %v\n%s", m.Config.Name, err, m.Log)
				}
			}
			if name == "etcd" {
				return
			}
			next := server(t, "next")
			next.Config.Join = sole.token()
			next.Start()
			next.Stop()
			sole.Stop()
			sole.Launch() // nobody answers, and the flag is still there
			sole.AwaitLog("was applied at an earlier start")
			next.Start()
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
	inprocess.Start(members...)
	fill(t, members, 10)
	m := members[1]
	m.Stop()
	m.Config.Bootstrap.ForceNewCluster = true
	m.StartFails("another member of the cluster is running")
	flipBit(t, m, "OPTIONS-")
	m.Start()
	m.AwaitLog("replaced the corrupt state")
	wantFilled(t, m, 10)
}

// rearmForce starts a stopped member once without --force-new-cluster, and sets the flag again.
func (m *testMember) rearmForce() {
	m.Config.Bootstrap.ForceNewCluster = false
	m.Launch()
	m.Stop()
	m.Config.Bootstrap.ForceNewCluster = true
}
