package etcdimport

import (
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"holdfast.dev/holdfast/internal/store/storage"
)

// peerFlag matches a member's peer URLs in a pod that is encoded as protobuf or JSON.
var peerFlag = regexp.MustCompile(`--initial-advertise-peer-urls=(https?://[\w.:/,\[\]-]+)`)

// KubeadmPeers returns the peer URLs of the other etcd pods that Kubernetes has stored in the
// database. After a restore, these pods can be the only record of the other members: etcdutl removes
// the member list, and `kubeadm upgrade` leaves each node with flags that name only that node. If the
// pods are encrypted, the addresses come from the names of the API servers' leases.
//
// The result is empty unless a pod has one of the URLs in own, so that a practice restore on another
// host does not contact production.
func (d *Database) KubeadmPeers(own []string) (urls []string, err error) {
	const prefix, leases = "/registry/pods/kube-system/etcd", "/registry/masterleases"
	var hosts []string
	err = d.view(func(tx *bolt.Tx) error {
		pods, err := liveKeys(tx, []storage.Span{{Start: []byte(prefix + "-"), End: []byte(prefix + ".")}, {Start: []byte(leases + "/"), End: []byte(leases + "0")}})
		for key, pod := range pods {
			if host, ok := strings.CutPrefix(key, leases+"/"); ok && net.ParseIP(host) != nil {
				hosts = append(hosts, host)
			}
			for _, match := range peerFlag.FindAllSubmatch(pod.Value, -1) {
				urls = append(urls, strings.Split(string(match[1]), ",")...)
			}
		}
		return err
	})
	if len(urls) == 0 && len(own) > 0 {
		if u, err := url.Parse(own[0]); err == nil {
			for _, host := range hosts {
				urls = append(urls, u.Scheme+"://"+net.JoinHostPort(host, u.Port()))
			}
		}
	}
	isOwn := func(url string) bool { return slices.Contains(own, url) }
	if err != nil || !slices.ContainsFunc(urls, isOwn) {
		return nil, err
	}
	slices.Sort(urls)
	return slices.DeleteFunc(urls, isOwn), nil
}
