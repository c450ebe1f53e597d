package ctl

import (
	"context"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/ha/health"
)

// printSiteLossForecasts prints a forecast for each case, which is a comma-separated list of sites.
func (s *session) printSiteLossForecasts(ctx context.Context, cases []string, format string) error {
	forecaster, err := s.forecaster(ctx)
	if err != nil {
		return err
	}
	var forecasts []health.SiteForecast
	for _, lost := range cases {
		f, err := forecaster.WhatIfSitesLost(strings.Split(lost, ",")...)
		if err != nil {
			return err
		}
		forecasts = append(forecasts, f)
	}
	if format != "pretty" {
		return siteForecastTable(forecasts, format).print(s.app.Out, format, "\t")
	}
	for i, f := range forecasts {
		if i > 0 {
			s.app.printLine("")
		}
		s.printForecast(f.Forecast, describeSiteDataLoss(f))
		s.app.printLabeledLine("Lost site", strings.Join(f.Sites, ", "))
		s.app.printLabeledLine("DCS majority", describeDCSMajority(f))
		s.app.printLabeledLine("Prevention", f.Advice())
	}
	return nil
}

// siteForecastTable adds the columns for sites to forecastTable.
func siteForecastTable(forecasts []health.SiteForecast, format string) table {
	plain := make([]health.Forecast, len(forecasts))
	for i, f := range forecasts {
		plain[i] = f.Forecast
	}
	t := forecastTable(plain, format)
	commits := slices.Index(t.columns, "Commits")
	t.columns = append(t.columns, "Site", "Commits survive", "DCS majority", "Prevention")
	for i, f := range forecasts {
		t.rows[i][commits] = describeSiteDataLoss(f)
		t.rows[i] = append(t.rows[i], strings.Join(f.Sites, ","), f.CommitsSurvive, describeDCSMajority(f), f.Advice())
	}
	return t
}

// describeSiteDataLoss is like describeDataLoss, but also covers a cluster that is left without a leader.
func describeSiteDataLoss(f health.SiteForecast) string {
	switch {
	case f.Loses, len(f.Subscriptions) > 0:
		return describeDataLoss(f.Forecast)
	case f.CommitsSurvive:
		return "none"
	}
	return "the latest acknowledged commits may exist only in the lost site"
}

func describeDCSMajority(f health.SiteForecast) string {
	switch {
	case f.DCSMajorityLost || slices.Contains(f.Lost, health.LostDCS):
		return "lost"
	case f.DCSAssumption != "":
		return "unknown; the forecast assumes that " + f.DCSAssumption
	}
	return "survives"
}
