package joining_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForceOnce keeps --force-new-cluster in the options, as units do: it counts once, and does not cost the members that have joined
// since. It is refused while another member answers, and the former members are refused, also where two of them could make a majority.
func TestForceOnce(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, start := range map[string]func(*testing.T) []*inprocess.Member{
		"server": func(t *testing.T) []*inprocess.Member { return inprocess.StartServers(t, 3) },
		"etcd": func(t *testing.T) []*inprocess.Member {
			members := inprocess.NewEtcd(t, 3)
			inprocess.Start(members...)
			return members
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := start(t)
			sole, others := members[1], []*inprocess.Member{members[0], members[2]}
			inprocess.Put(t, members[0].Client(), "k", "v")
			inprocess.WantKey(t, sole.Client(), "k", "v") // the other two members can commit the write without this one
			sole.Stop()
			sole.Config.Join, sole.Config.Bootstrap.ForceNewCluster = "", true
			sole.StartFails("another member of the cluster is running")
			for _, m := range others {
				m.Stop()
			}
			sole.Launch() // as a supervisor would
			sole.AwaitLog("because it was refused at an earlier start")
			testkit.Until(t, "the status says that the flag is ignored", func() bool {
				s, err := sole.Node.Health.Status(t.Context(), member.Self)
				return err == nil && strings.Contains(fmt.Sprint(s.Needs), "ignores --force-new-cluster")
			})
			sole.Stop()
			if sole.Log.Contains("forced a new cluster") {
				t.Fatal("a refused flag took effect at the next start")
			}
			rearmForce(sole)
			sole.Start()
			sole.AwaitLog("writes that only the other members had are lost")
			if sole.Node.Health.ForceIgnored {
				t.Error("the flag took effect, but the status would call it ignored")
			}
			for line := range strings.Lines(sole.Log.String()) {
				if !strings.Contains(line, "writes that only the other members had are lost") {
					continue
				}
				if !strings.Contains(line, "repeat the revocations") {
					t.Errorf("it does not warn that revocations may be lost: %s", line)
				}
				for _, m := range others {
					if !strings.Contains(line, m.Config.Name+" (") {
						t.Errorf("it does not say that it has removed %s: %s", m.Config.Name, line)
					}
				}
			}
			inprocess.WantKey(t, sole.Client(), "k", "v")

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
			next := inprocess.NewServer(t, "next")
			next.Config.Join = sole.JoinToken()
			next.Start()
			next.Stop()
			sole.Stop()
			sole.Launch() // nobody answers, and the flag is still there
			sole.AwaitLog("was applied at an earlier start")
			next.Start()
			list, err := next.Client().MemberList(inprocess.Context(t))
			testkit.Check(t, err)
			if len(list.Members) != 2 {
				t.Errorf("members: %v", list.Members)
			}
		})
	}
}

// rearmForce starts a stopped member once without --force-new-cluster, and sets the flag again.
func rearmForce(m *inprocess.Member) {
	m.Config.Bootstrap.ForceNewCluster = false
	m.Launch()
	m.Stop()
	m.Config.Bootstrap.ForceNewCluster = true
}

// TestForceNewServer continues with the data of one member when the other is lost for good, and then adds members again. The first member has not
// flushed its state since the other joined, so only its log contains the other one.
func TestForceNewServer(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	two.Config.Bootstrap.ForceNewCluster = true
	two.StartFails("--force-new-cluster requires the data of an existing member")
	two.Config.Bootstrap.ForceNewCluster = false
	one.Start()
	inprocess.Put(t, one.Client(), "k", "v")
	two.Config.Join = one.JoinToken()
	two.Start()
	one.Stop()
	two.Stop()
	two.Launch()
	two.AwaitLog("this member is not connected to any peer")
	two.Stop()
	var next *inprocess.Member
	for i, sole := range []*inprocess.Member{one, two} {
		sole.Config.Join, sole.Config.Bootstrap.ForceNewCluster = "", true
		if i == 1 {
			sole.StartFails("another member of the cluster is running")
			one.Stop()
			next.Stop()
			rearmForce(sole)
		}
		sole.Start()
		inprocess.WantKey(t, sole.Client(), "k", "v")
		sole.Stop()
		sole.Config.Bootstrap.ForceNewCluster = false
		sole.Start()
		next = inprocess.NewServer(t, fmt.Sprint("next", i))
		next.Config.Join = sole.JoinToken()
		next.Start()
		inprocess.WantKey(t, next.Client(), "k", "v")
		list, err := next.Client().MemberList(inprocess.Context(t))
		testkit.Check(t, err)
		if len(list.Members) != 2 {
			t.Errorf("members: %v", list.Members)
		}
	}
}

// TestForceNewCluster continues with the data of one member when the others are lost for good.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	inprocess.Put(t, inprocess.Dial(t, members...), "k", "v")
	sole := members[1]
	inprocess.WantKey(t, inprocess.Dial(t, sole), "k", "v") // the other two members can commit the write without this one
	for _, m := range members {
		m.Stop()
	}
	sole.Config.Bootstrap.ForceNewCluster = true
	sole.Start()
	cl := inprocess.Dial(t, sole)
	inprocess.WantKey(t, cl, "k", "v")
	inprocess.Put(t, cl, "k", "v2")
	list, err := cl.MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 1 || list.Members[0].Name != sole.Config.Name {
		t.Errorf("members: %v", list.Members)
	}
	sole.Stop()
	sole.Config.Bootstrap.ForceNewCluster = false
	sole.Start()
	inprocess.WantKey(t, inprocess.Dial(t, sole), "k", "v2")
}
