package main

import (
	"context"
	"errors"
	"slices"
	"time"
)

// roles returns the leader, or any member if there is none, and the others in random order.
func (i *incident) roles(ctx context.Context) (leader *member, followers []*member) {
	all := i.shuffled()
	if leader = i.c.leader(ctx); leader == nil {
		leader = all[0]
	}
	return leader, slices.DeleteFunc(all, func(m *member) bool { return m == leader })
}

// flaps calls f with durations of 50 to 400 ms, and pauses after each call. The number of calls
// depends only on the seed and the length of the fault.
func (i *incident) flaps(ctx context.Context, f func(n int, d time.Duration) error) error {
	draw := func() time.Duration { return time.Duration(50+i.rng.IntN(351)) * time.Millisecond }
	for n, left := 0, i.length; left > 0 && ctx.Err() == nil; n++ {
		down, up := draw(), draw()
		if err := f(n, down); err != nil {
			return err
		}
		wait(ctx, up)
		left -= down + up
	}
	return nil
}

// reset resets the connections between m and its peers.
func (i *incident) reset(m *member, peers []*member) error {
	for _, peer := range peers {
		n, err := i.c.net.reset(direction{m.slot, peer.slot})
		if err != nil {
			return err
		}
		i.resets.Add(int64(n))
	}
	return nil
}

// refuseFor resets the connections between m and its peers, and refuses new connections for d.
func (i *incident) refuseFor(ctx context.Context, d time.Duration, m *member, peers ...*member) error {
	err := errors.Join(i.c.net.refuse(apart([]*member{m}, peers)...), i.reset(m, peers))
	wait(ctx, d)
	return errors.Join(err, i.c.net.refuse())
}

func (i *incident) resetFollower(ctx context.Context) error {
	leader, followers := i.roles(ctx)
	i.note("%s | %s", leader.Name, followers[0].Name)
	return i.refuseFor(ctx, i.length, leader, followers[0])
}

func (i *incident) resetLeader(ctx context.Context) error {
	leader, followers := i.roles(ctx)
	i.note("%s", leader.Name)
	return i.refuseFor(ctx, i.length, leader, followers...)
}

func (i *incident) resetFlapping(ctx context.Context) error {
	leader, followers := i.roles(ctx)
	i.note("%s | %s in turn", leader.Name, names(followers))
	return i.flaps(ctx, func(n int, d time.Duration) error {
		return i.refuseFor(ctx, d, leader, followers[n%len(followers)])
	})
}

func (i *incident) resetAll(ctx context.Context) error {
	all := i.shuffled()
	return i.flaps(ctx, func(_ int, d time.Duration) (err error) {
		for n, m := range all {
			err = errors.Join(err, i.reset(m, all[n+1:]))
		}
		wait(ctx, d)
		return err
	})
}

// cutBriefly isolates the leader for less than an election timeout at a time.
func (i *incident) cutBriefly(ctx context.Context) error {
	leader, _ := i.roles(ctx)
	i.note("%s", leader.Name)
	return i.flaps(ctx, func(_ int, d time.Duration) error {
		err := i.c.net.cut(i.alone(leader)...)
		wait(ctx, d/4)
		err = errors.Join(err, i.c.net.cut())
		// If the next cut also hit TCP's retransmission, the silence would exceed the timeout.
		wait(ctx, 700*time.Millisecond)
		return err
	})
}
