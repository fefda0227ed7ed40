/* `ORDER BY` and `LIMIT` for `DELETE` and `UPDATE`. The published amalgamation can execute them, but its generated parser lacks the
   grammar. So the parser gets `… LIMIT 1` as `… RETURNING (SELECT * LIMIT 1)`, and that column is taken out again.
   `sqlite_source.py` includes this file in the amalgamation, and adds the member `shoal` to `Parse`. */

static int shoal_names_statement(int type) {
    return type == TK_DELETE || type == TK_UPDATE || type == TK_SELECT || type == TK_VALUES || type == TK_INSERT || type == TK_CREATE ||
           type == TK_ALTER;
}

/* Added tokens have the text of the current token, so errors and column names refer to the user's statement. */
static void shoal_feed(Parse *parse, void *parser, int type) {
    if (parse->rc == SQLITE_OK) {
        sqlite3Parser(parser, type, parse->sLastToken);
    }
}

/* Passes the next token of a statement to the parser. */
static void shoal_parse_token(Parse *parse, void *parser, int type) {
    int is_outermost = parse->shoal.depth == 0 && !parse->nested;
    int may_have_limit = parse->shoal.verb == TK_DELETE || parse->shoal.verb == TK_UPDATE;
    parse->shoal.depth += (type == TK_LP) - (type == TK_RP);
    if (is_outermost && parse->shoal.is_wrapped) {
        if (type == TK_RP || type == TK_UNION || type == TK_EXCEPT || type == TK_INTERSECT) {
            parserSyntaxError(parse, &parse->sLastToken);
            return;
        }
        if (type == TK_SEMI) {
            shoal_feed(parse, parser, TK_RP);
            shoal_feed(parse, parser, type);
            parse->shoal.is_wrapped = 0;
            return;
        }
    } else if (is_outermost && may_have_limit && (type == TK_ORDER || type == TK_LIMIT)) {
        parse->shoal.is_wrapped = 1;
        shoal_feed(parse, parser, parse->shoal.is_returning ? TK_COMMA : TK_RETURNING);
        shoal_feed(parse, parser, TK_LP);
        shoal_feed(parse, parser, TK_SELECT);
        shoal_feed(parse, parser, TK_STAR);
        shoal_feed(parse, parser, type);
        return;
    } else if (is_outermost && type == TK_RETURNING) {
        parse->shoal.is_returning = 1;
    } else if (is_outermost && !parse->shoal.verb && shoal_names_statement(type)) {
        parse->shoal.verb = type;
    }
    sqlite3Parser(parser, type, parse->sLastToken);
}

/* Replaces `sqlite3AddReturning` for `DELETE` and `UPDATE`. */
static void shoal_add_returning(Parse *parse, ExprList *columns) {
    if (parse->shoal.is_wrapped && !parse->db->mallocFailed && !parse->nErr) {
        struct ExprList_item *added = &columns->a[columns->nExpr - 1];
        Select *clauses = added->pExpr->x.pSelect;
        parse->shoal.order = clauses->pOrderBy;
        parse->shoal.limit = clauses->pLimit;
        clauses->pOrderBy = 0;
        clauses->pLimit = 0;
        if (columns->nExpr == 1) {
            sqlite3ExprListDelete(parse->db, columns);
            return;
        }
        sqlite3ExprDelete(parse->db, added->pExpr);
        sqlite3DbFree(parse->db, added->zEName);
        columns->nExpr--;
    }
    sqlite3AddReturning(parse, columns);
}

/* `sqlite3DeleteFrom` and `sqlite3Update` free their arguments. */
static ExprList *shoal_take_order(Parse *parse) {
    ExprList *order = parse->shoal.order;
    parse->shoal.order = 0;
    return order;
}

static Expr *shoal_take_limit(Parse *parse) {
    Expr *limit = parse->shoal.limit;
    parse->shoal.limit = 0;
    return limit;
}
