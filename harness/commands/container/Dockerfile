# The image of `splitbrain container`. image.py creates the build context, whose `root` has `entry` and the Python packages.
#
# BASE_IMAGE is a Debian or an Ubuntu. PACKAGES are the user's, which must not start their services by themselves. If all
# packages are there already, nothing is downloaded.
ARG BASE_IMAGE
FROM ${BASE_IMAGE} AS system
LABEL splitbrain.image=container
USER root
ARG PACKAGES
RUN { [ -z "$PACKAGES" ] && command -v python3 && command -v iptables && command -v ip && command -v setpriv \
   && ls /usr/lib/*/faketime/libfaketimeMT.so.1; } \
 || { printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d \
   && apt-get update \
   && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      $(command -v python3 >/dev/null || echo python3) iptables iproute2 libfaketime util-linux $PACKAGES \
   && rm -rf /var/lib/apt/lists/*; }

# splitbrain has a virtual environment, so that its libraries do not replace those of the image's programs. It also sees
# the packages of the image's Python, among which the adapter finds its client library.
FROM system AS splitbrain
COPY root /opt/splitbrain
RUN cd /opt/splitbrain && python3 -m venv --without-pip . \
 && own=$(bin/python -c 'import sysconfig; print(sysconfig.get_path("purelib"))') \
 && python3 -c 'import site; print("import site; list(map(site.addsitedir, %r))" % ["/opt/splitbrain/site", *site.getsitepackages()])' \
    >"$own/splitbrain.pth" \
 && for program in splitbrain pytest; do \
      printf '#!/bin/sh\nexec /opt/splitbrain/bin/python -P -m %s "$@"\n' $program >bin/$program && chmod +x bin/$program; \
    done \
 && { bin/python -m compileall -qq -j 0 -x /tests/ site || true; } \
 && bin/splitbrain campaign --schema >/dev/null
