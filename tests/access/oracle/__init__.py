# SPDX-License-Identifier: Apache-2.0
"""Who may reach what, according to Istio's documentation and gtm's manual. It imports nothing from gtm."""
