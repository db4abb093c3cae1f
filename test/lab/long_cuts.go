package main

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/test/availability"
)

// The partitions in this file last longer than availability.Limit, so the status must report them.

// outlast lets the fault last. If it reduces the failure tolerance, every status must say so.
func (i *incident) outlast(ctx context.Context, reduced bool) {
	outage := &availability.Outage{What: "the partition (" + i.words[0] + ") has lasted", Reduced: true}
	for end := time.Now().Add(i.length); time.Now().Before(end) && ctx.Err() == nil; wait(ctx, 200*time.Millisecond) {
		i.lab.observe(ctx, outage, reduced)
	}
}

// cutLink cuts one link. A cluster of five still tolerates two failures then.
func (i *incident) cutLink(ctx context.Context, a, b *member) error {
	err := i.c.net.cut(apart([]*member{a}, []*member{b})...)
	i.outlast(ctx, err == nil && len(i.c.all()) == 3)
	return errors.Join(err, i.c.net.cut())
}

func (i *incident) cutLongLeader(ctx context.Context) error {
	leader, followers := i.roles(ctx)
	i.note("the leader %s | %s", leader.Name, followers[0].Name)
	return i.cutLink(ctx, leader, followers[0])
}

func (i *incident) cutLongFollowers(ctx context.Context) error {
	_, followers := i.roles(ctx)
	i.note("the followers %s | %s", followers[0].Name, followers[1].Name)
	return i.cutLink(ctx, followers[0], followers[1])
}

func (i *incident) cutLongOneWay(ctx context.Context) error {
	err := i.c.net.cut(i.oneWay()...)
	i.outlast(ctx, err == nil)
	return errors.Join(err, i.c.net.cut())
}

// cutLongDial imitates a firewall that admits connections in only one direction. Dropping all packets
// in one direction cannot do that, because TCP needs both.
func (i *incident) cutLongDial(ctx context.Context) error {
	from, followers := i.roles(ctx)
	to := followers[0]
	if i.rng.IntN(2) == 0 {
		from, to = to, from
	}
	i.note("%s cannot connect to %s", from.Name, to.Name)
	err := i.c.net.block(direction{from.slot, to.slot})
	i.outlast(ctx, err == nil && len(i.c.all()) == 3)
	return errors.Join(err, i.c.net.block())
}
