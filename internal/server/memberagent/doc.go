// Package memberagent serves Consul discovery on a member of `holdfast server`, and supports the
// agents that are enrolled with its cluster.
package memberagent
