// Package packages tests what a release publishes: the container image, the Helm chart and the
// binary for arm64.
package packages
