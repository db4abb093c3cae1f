package main

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// network is one bridge on this host and a network namespace for each slot, joined to it by a veth pair. This host has an
// address on the bridge: clients come from there. What is cut is cut in the kernel, by packet filters inside the namespaces.
type network struct {
	tag    string // in all names: the process id
	subnet string // "198.18.7."
	slots  int
	slow   *forwarder
	narrow bool // this kernel has tbf

	mu      sync.Mutex
	cuts    map[direction]bool
	refused []direction
	blocked []direction
}

// direction is a way that packets take, from one slot to another; host stands for where the clients are.
type direction struct{ From, To int }

const host = -1

// newNetwork makes the bridge and the namespaces.
func newNetwork(slots int) (*network, error) {
	n := &network{tag: fmt.Sprint(os.Getpid()), slots: slots, cuts: map[direction]bool{}}
	if err := n.chooseSubnet(); err != nil {
		return nil, err
	}
	steps := [][]string{
		{"link", "add", n.bridge(), "type", "bridge"},
		{"addr", "add", n.subnet + "254/24", "dev", n.bridge()},
		{"link", "set", n.bridge(), "up"},
	}
	for _, address := range n.fleetAddresses() {
		steps = append(steps, []string{"addr", "add", address + "/24", "dev", n.bridge()})
	}
	for i := range slots {
		inside, outside := fmt.Sprintf("hfe%s-%d", n.tag, i), n.port(i)
		steps = append(steps,
			[]string{"netns", "add", n.namespace(i)},
			[]string{"link", "add", outside, "type", "veth", "peer", "name", inside},
			[]string{"link", "set", inside, "netns", n.namespace(i)},
			[]string{"link", "set", outside, "master", n.bridge(), "up"},
			[]string{"-n", n.namespace(i), "link", "set", inside, "name", "eth0"},
			[]string{"-n", n.namespace(i), "addr", "add", n.address(i) + "/24", "dev", "eth0"},
			[]string{"-n", n.namespace(i), "link", "set", "eth0", "up"},
			[]string{"-n", n.namespace(i), "link", "set", "lo", "up"},
		)
	}
	for _, s := range steps {
		if err := command("ip", s...); err != nil {
			return nil, errors.Join(err, n.close())
		}
	}
	var err error
	if n.slow, err = newForwarder(n); err == nil {
		err = n.filter(0) // does this kernel filter packets?
	}
	if err != nil {
		return nil, errors.Join(err, n.close())
	}
	n.narrow = n.setNarrow(0, "1mbit") == nil && n.setNarrow(0, "") == nil
	return n, nil
}

func (n *network) bridge() string         { return "hfb" + n.tag }
func (n *network) port(i int) string      { return fmt.Sprintf("hfv%s-%d", n.tag, i) }
func (n *network) namespace(i int) string { return fmt.Sprintf("hfl-%s-%d", n.tag, i) }
func (n *network) address(i int) string {
	if i == host {
		return n.subnet + "254"
	}
	return fmt.Sprintf("%s%d", n.subnet, i+1)
}

// fleetAddresses returns further addresses of this host. Members limit the handshakes of each
// address, so the fleet must not share the address of the measuring clients.
func (n *network) fleetAddresses() (addresses []string) {
	for i := range 16 {
		addresses = append(addresses, fmt.Sprint(n.subnet, 224+i))
	}
	return addresses
}

// clientRange contains all addresses of this host.
func (n *network) clientRange() string { return n.subnet + "224/27" }

// chooseSubnet takes a network of the range for benchmarks that no interface of this host is in.
func (n *network) chooseSubnet() error {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	for i := range 256 {
		n.subnet = fmt.Sprintf("198.18.%d.", (os.Getpid()+i)%256)
		taken := false
		for _, a := range addrs {
			taken = taken || strings.HasPrefix(a.String(), n.subnet)
		}
		if !taken {
			return nil
		}
	}
	return errors.New("every network of 198.18.0.0/16 is in use on this host")
}

// command runs a program to its end; its output is in the error.
func command(name string, args ...string) error { return commandWith(nil, name, args...) }

func commandWith(in []byte, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	if in != nil {
		cmd.Stdin = bytes.NewReader(in)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

// within runs f in the network namespace of a slot.
func (n *network) within(i int, f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with this goroutine
		done <- errors.Join(enter(n.namespace(i)), f())
	}()
	return <-done
}

// enter moves the calling thread into a network namespace.
func enter(namespace string) error {
	ns, err := os.Open("/var/run/netns/" + namespace)
	if err != nil {
		return err
	}
	defer ns.Close()
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("entering namespace %s: %w", namespace, err)
	}
	return nil
}

// cut makes exactly these directions impassable and lets everything else pass.
func (n *network) cut(cuts ...direction) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	next, touched := map[direction]bool{}, map[int]bool{}
	for _, d := range cuts {
		next[d] = true
	}
	for _, m := range []map[direction]bool{n.cuts, next} {
		for d := range m {
			if n.cuts[d] != next[d] {
				touched[filteredAt(d)] = true
			}
		}
	}
	n.cuts = next
	var err error
	for i := range touched {
		err = errors.Join(err, n.filter(i))
	}
	return err
}

// refuse makes the kernel refuse new connections in exactly these directions between slots.
func (n *network) refuse(ways ...direction) error { return n.replace(&n.refused, ways) }

// block drops the packets to the peer port in exactly these directions. Connections that were opened
// in the opposite direction keep working.
func (n *network) block(ways ...direction) error { return n.replace(&n.blocked, ways) }

// replace sets a list of directions, and rewrites the filters that depend on it.
func (n *network) replace(list *[]direction, ways []direction) (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	touched := slices.Concat(*list, ways)
	*list = ways
	for i := range n.slots {
		if slices.ContainsFunc(touched, func(d direction) bool { return d.To == i }) {
			err = errors.Join(err, n.filter(i))
		}
	}
	return err
}

// reset aborts the TCP connections between two slots at both ends, and returns their number.
func (n *network) reset(d direction) (int, error) {
	out, err := testkit.Output(exec.Command("ip", "netns", "exec", n.namespace(d.From), "ss", "--kill", "--tcp", "--numeric", "state", "established", "dst", n.address(d.To)))
	return strings.Count(out, n.address(d.To)), err
}

// filteredAt is the slot whose filter drops what goes in that direction.
func filteredAt(d direction) int {
	if d.To == host {
		return d.From
	}
	return d.To
}

// filter writes the packet filter of a slot, all rules at once.
func (n *network) filter(i int) error {
	rules := []string{"*filter", ":INPUT ACCEPT [0:0]", ":OUTPUT ACCEPT [0:0]"}
	for d := range n.cuts {
		switch {
		case d.To == i:
			rules = append(rules, "-A INPUT -s "+n.address(d.From)+" -j DROP")
		case d.To == host && d.From == i:
			rules = append(rules, "-A OUTPUT -d "+n.clientRange()+" -j DROP")
		}
	}
	for _, d := range n.refused {
		if d.To == i {
			rules = append(rules, "-A INPUT -s "+n.address(d.From)+" -p tcp --syn -j REJECT --reject-with tcp-reset")
		}
	}
	for _, d := range n.blocked {
		if d.To == i {
			rules = append(rules, "-A INPUT -s "+n.address(d.From)+" -p tcp --dport 2380 -j DROP")
		}
	}
	rules = append(rules, "COMMIT", "")
	return commandWith([]byte(strings.Join(rules, "\n")), "ip", "netns", "exec", n.namespace(i), "iptables-restore")
}

// setNarrow bounds what a slot can send, by the kernel's token bucket; an empty rate ends it.
func (n *network) setNarrow(i int, rate string) error {
	if rate == "" {
		return command("tc", "-n", n.namespace(i), "qdisc", "del", "dev", "eth0", "root")
	}
	return command("tc", "-n", n.namespace(i), "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "16kb", "latency", "400ms")
}

// limitInput bounds the bytes per second that a slot receives. A rate of 0 removes the bound.
func (n *network) limitInput(i, rate int) error {
	if rate == 0 {
		return command("tc", "qdisc", "del", "dev", n.port(i), "root")
	}
	return command("tc", "qdisc", "replace", "dev", n.port(i), "root", "tbf", "rate", fmt.Sprint(8*rate, "bit"), "burst", "128kb", "latency", "100ms")
}

// detour sends what goes in a direction through the forwarder, or takes the straight way again.
func (n *network) detour(d direction, through bool) error {
	to := n.address(d.To) + "/32"
	if through {
		return command("ip", "-n", n.namespace(d.From), "route", "replace", to, "dev", tunName, "src", n.address(d.From))
	}
	return command("ip", "-n", n.namespace(d.From), "route", "del", to, "dev", tunName)
}

// close removes all of it.
func (n *network) close() error {
	if n.slow != nil {
		n.slow.close()
	}
	return removeNetwork(n.tag)
}

// removeNetwork removes what a laboratory of that process id made of namespaces and interfaces.
func removeNetwork(tag string) error {
	var err error
	names, _ := os.ReadDir("/var/run/netns") // none: nothing to remove
	for _, e := range names {
		if strings.HasPrefix(e.Name(), "hfl-"+tag+"-") {
			err = errors.Join(err, command("ip", "netns", "del", e.Name()))
		}
	}
	links, lerr := net.Interfaces()
	for _, l := range links {
		if l.Name == "hfb"+tag || strings.HasPrefix(l.Name, "hfv"+tag+"-") {
			if e := command("ip", "link", "del", l.Name); e != nil {
				if _, gone := net.InterfaceByName(l.Name); gone == nil {
					err = errors.Join(err, e)
				}
			}
		}
	}
	return errors.Join(err, lerr)
}
