package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// healthChanges is the number of checks that change their status every second during a measurement.
const healthChanges = 20

// catalogWorkloads returns the workloads on large catalogs. In them, total is the number of instances,
// keys the number of services, and size the number of instances on a node. command is an HTTP path, or
// a DNS name in which # stands for the number of a service.
func catalogWorkloads() []group {
	query := func(name, label, description, command string, limit float64) workload {
		return workload{name: name, label: label, description: description, command: command, measure: (*bench).measureCatalog, rival: consul,
			clients: 4, total: 25_000, keys: 200, size: 25, warmup: time.Second, length: 2 * time.Second, rows: []row{{"CPU µs", cpuTime, ratioAtMost(limit)}}}
	}
	many := query("catalog-dns", "DNS query among 25,000 instances", fmt.Sprintf("4 clients resolve 200 services in turn, for 2 s. The CPU time of all these workloads includes %d health changes per second.", healthChanges),
		"s#.service.consul.", 0.3)
	large := query("catalog-dns-large", "DNS query for 2,100 instances", "The same, for one service with one instance on each node.", "s#.service.consul.", 0.3)
	large.total, large.keys, large.size = 2100, 1, 1
	many.seed, many.fills, large.seed = (*bench).seedCatalog, true, (*bench).seedCatalog
	return []group{{
		many,
		query("catalog-services", "service list", "The clients read `/v1/catalog/services`.", "/v1/catalog/services", 0.5),
		query("catalog-critical", "critical checks", "The clients read `/v1/health/state/critical`, which is empty.", "/v1/health/state/critical", 2),
		query("catalog-reverse", "unknown reverse lookup", "The clients ask for the names of unknown addresses.", "#.0.9.10.in-addr.arpa.", 0.5),
	}, {large}, {failedHostWorkload()}}
}

type object = map[string]any

// setCheck returns the operation that sets the check of the instance with the given number.
func setCheck(w workload, instance int, status string) object {
	service := fmt.Sprint("s", instance%w.keys)
	return object{"Check": object{"Verb": "set", "Check": object{"Node": fmt.Sprint("host", instance/w.size), "CheckID": service, "Name": service, "ServiceID": service, "Status": status}}}
}

func transact(ctx context.Context, c *cluster, ops ...object) error {
	body, err := json.Marshal(ops)
	if err == nil {
		_, err = httpCall(ctx, http.DefaultClient, http.MethodPut, c.Members[0].URL(clustertest.ConsulHTTP)+"/v1/txn", body)
	}
	return err
}

func (b *bench) seedCatalog(ctx context.Context, c *cluster, w workload) error {
	for n := range w.total / w.size {
		node := fmt.Sprint("host", n)
		ops := []object{{"Node": object{"Verb": "set", "Node": object{"Node": node, "Address": fmt.Sprintf("10.1.%d.%d", n/250, n%250+1)}}}}
		for i := n * w.size; i < (n+1)*w.size; i++ {
			name := fmt.Sprint("s", i%w.keys)
			service := object{"ID": name, "Service": name, "Port": 80, "Tags": []string{"http", "v1"}}
			ops = append(ops, object{"Service": object{"Verb": "set", "Node": node, "Service": service}}, setCheck(w, i, "passing"))
		}
		if err := transact(ctx, c, ops...); err != nil {
			return err
		}
	}
	return nil
}

// measureCatalog measures queries while checks change their status.
func (b *bench) measureCatalog(ctx context.Context, c *cluster, w workload) (sample, error) {
	web := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: w.clients}}
	defer web.CloseIdleConnections()
	var clients []func(n int) error
	for range w.clients {
		conn, err := net.Dial("udp", c.Members[0].Address(clustertest.DNS))
		if err != nil {
			return sample{}, err
		}
		defer conn.Close()
		clients = append(clients, func(n int) error {
			if !strings.HasPrefix(w.command, "/") {
				return resolveName(conn, strings.Replace(w.command, "#", fmt.Sprint(n%w.keys), 1))
			}
			text, err := httpCall(ctx, web, http.MethodGet, c.Members[0].URL(clustertest.ConsulHTTP)+w.command, nil)
			if err == nil && bytes.Contains(text, []byte(`"s199"`)) != (w.name == "catalog-services") {
				err = fmt.Errorf("unexpected response to %s: %.200s", w.command, text)
			}
			return err
		})
	}
	if _, err := c.drain(ctx); err != nil {
		return sample{}, err
	}
	changing, stop := context.WithCancel(ctx)
	changed := make(chan error, 1)
	go func() { changed <- changeHealth(ctx, changing.Done(), c, w) }()
	s, err := c.measureLoop(ctx, w, clients)
	stop()
	return s, cmp.Or(err, <-changed)
}

// changeHealth turns scattered checks to warning and back until done is closed.
func changeHealth(ctx context.Context, done <-chan struct{}, c *cluster, w workload) error {
	tick := time.NewTicker(time.Second / healthChanges)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-done:
			if n%2 == 0 {
				return nil
			}
		case <-tick.C:
		}
		if err := transact(ctx, c, setCheck(w, n/2*7919%w.total, [...]string{"warning", "passing"}[n%2])); err != nil {
			return err
		}
	}
}

// resolveName expects addresses for the name of a service, and no record for a reverse name.
func resolveName(conn net.Conn, name string) error {
	question := dnsmessage.Question{Name: dnsmessage.MustNewName(name), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	if strings.HasSuffix(name, ".arpa.") {
		question.Type = dnsmessage.TypePTR
	}
	answer, err := exchange(conn, &dnsmessage.Message{Questions: []dnsmessage.Question{question}}, make([]byte, 1500))
	if err == nil && (len(answer.Answers) > 0) != (question.Type == dnsmessage.TypeA) {
		err = fmt.Errorf("unexpected DNS response for %s: %v with %d records", name, answer.RCode, len(answer.Answers))
	}
	return err
}
