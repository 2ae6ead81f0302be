"""The reports of a campaign: for a terminal, a browser and CI."""
