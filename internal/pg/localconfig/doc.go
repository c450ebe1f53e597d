// Package localconfig parses and validates parts of a local.Config. The controller applies these rules when it is opened.
// The daemon applies them to its configuration file beforehand, so that an error names the setting.
package localconfig
