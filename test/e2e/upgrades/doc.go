// Package upgrades moves clusters from releases of etcd to Holdfast and back, and runs clusters
// through ten years.
package upgrades
