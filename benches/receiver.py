"""nginx as a webhook receiver that takes every event."""

import re
import urllib.request

from deployment import Cell

NGINX = """
daemon off; master_process off; pid pid;
events { worker_connections 4096; }
http {
    access_log off; keepalive_requests 1000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
    uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:%d;
        location /webhook { return 204; }
    }
}
"""


def delivered(cell: Cell) -> int:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{cell.base + 6}/metrics", timeout=5) as response:
        return sum(map(int, re.findall(rb'result="taken"} (\d+)', response.read())))
