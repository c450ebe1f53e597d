// Package forecast predicts and explains a cluster's behavior from a DCS snapshot and the members' statuses. It
// performs no I/O.
//
// [WhatIf] runs the real policy and lease logic on a model of the cluster to find out what happens if some members
// fail. [NewOverview] combines such forecasts with the event history into the report that operators see. [Remedies] says
// how to remove the obstacle in a cluster that accepts no writes now.
package forecast
